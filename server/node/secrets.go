package node

import (
	"path/filepath"

	"ticketing.example/auth"
	"ticketing.example/internal/config/access"
	"ticketing.example/internal/config/credentials"
)

// LoadSecrets reads all secrets that clients may use, and the rules of ACCESS_FILE. Each is nil if there are none.
func (c *Config) LoadSecrets() (*auth.Secrets, *access.Policy, error) {
	secrets, err := c.Secrets.Load()
	if err != nil {
		return nil, nil, err
	}
	c.WarnIfSecretIsComment(c.Secrets.File.Value)
	if c.Access == nil {
		return secrets, nil, nil
	}
	policy, err := c.Access.Load(secrets)
	if err != nil {
		return nil, nil, err
	}
	for _, file := range c.Access.SecretFiles() {
		if !filepath.IsAbs(file) {
			file = filepath.Join(filepath.Dir(c.Access.Path), file)
		}
		c.WarnIfSecretIsComment(file)
	}
	return policy.Secrets, policy, nil
}

// WarnIfSecretIsComment logs a warning for each file whose secret looks like a comment. Empty paths are skipped.
func (c *Config) WarnIfSecretIsComment(paths ...string) {
	for _, path := range paths {
		if credentials.IsLikelyComment(path) {
			c.Logger.Warn("the only line of a secret file looks like a comment, and is accepted as the secret: put a secret into the file", "file", path)
		}
	}
}

// WarnIfUserIsAdmin logs a warning if a user's secret is also a token of the admin endpoint. policy may be nil.
func (c *Config) WarnIfUserIsAdmin(policy *access.Policy) {
	if policy == nil {
		return
	}
	if login := policy.Bearer(string(c.AdminToken)); login != nil && login.User != nil {
		c.Logger.Warn("the admin token is also a secret in ACCESS_FILE, so that user can use the admin API and free every key: "+
			"put a new token in ADMIN_TOKEN_FILE and restart", "user", login.User.Name)
	}
	if login := policy.Bearer(string(c.ReadToken)); login != nil && login.User != nil {
		c.Logger.Warn("the read token is also a secret in ACCESS_FILE, so that user can list every key: "+
			"put a new token in ADMIN_READ_TOKEN_FILE and restart", "user", login.User.Name)
	}
}

// reloadSecrets replaces secrets and rules together, because a secret may move between their files.
func (n *node) reloadSecrets() error {
	secrets, policy, err := n.LoadSecrets()
	if err != nil {
		return err
	}
	if policy != nil {
		err = n.server.SetAccess(policy)
	} else {
		err = n.server.SetSecrets(secrets)
	}
	if err != nil {
		return err
	}
	if n.gateway != nil {
		n.gateway.SetAccess(secrets, policy)
	}
	n.compareWithMembers(secrets, policy)
	n.setHistoryQuotas()
	n.WarnIfUserIsAdmin(policy)
	n.log.Info("reload: secrets reloaded", "secrets", secrets.Len())
	if policy != nil {
		n.log.Info("reload: ACCESS_FILE reloaded", "users", len(policy.Users), "quotas", len(policy.Quotas))
	}
	return nil
}

// compareWithMembers gives the cluster digests of this node's secrets and rules, to detect members that differ.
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
