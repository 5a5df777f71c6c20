package node

import (
	"ticketing.example/auth"
	"ticketing.example/internal/access"
)

// LoadSecrets reads all secrets that clients may use, and the rules of ACCESS_FILE. Each is nil if there are none.
func (c *Config) LoadSecrets() (*auth.Secrets, *access.Policy, error) {
	secrets, err := c.Secrets.Load()
	if err != nil || c.Access == nil {
		return secrets, nil, err
	}
	policy, err := c.Access.Load(secrets)
	if err != nil {
		return nil, nil, err
	}
	return policy.Secrets, policy, nil
}

// reloadSecrets replaces secrets and rules together, because a secret may move between their files.
func (n *node) reloadSecrets() {
	secrets, policy, err := n.LoadSecrets()
	if policy != nil {
		err = n.server.SetAccess(policy)
	} else if err == nil {
		err = n.server.SetSecrets(secrets)
	}
	if err != nil {
		n.log.Error("reload failed: keeping the previous secrets", "error", err)
		return
	}
	if n.gateway != nil {
		n.gateway.SetAccess(policy)
		n.gateway.SetSecrets(secrets)
	}
	n.compareWithMembers(secrets, policy)
	n.divideHistory()
	if n.log.Info("reload: secrets reloaded", "secrets", secrets.Len()); policy != nil {
		n.log.Info("reload: ACCESS_FILE reloaded", "users", len(policy.Users), "quotas", len(policy.Quotas))
	}
}

func (n *node) compareWithMembers(secrets *auth.Secrets, policy *access.Policy) {
	switch {
	case n.member == nil:
	case policy == nil:
		n.member.CompareSecrets(secrets.Fingerprint())
	default:
		n.member.CompareSecrets(policy.Fingerprint())
		n.member.CompareAccess(policy.Digest())
	}
}
