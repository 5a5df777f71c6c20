package client

import (
	"fmt"

	"ticketing.example/auth"
)

// Config and Client have no Format or LogValue: in a struct that embeds them, those would win over its own String.

// String hides the secret. Of TLS, which may have a private key, and of functions, it says only whether they are set.
// Package fmt calls no method of an unexported field, so a Config in such a field still shows its Secret.
func (cfg Config) String() string {
	secret := ""
	if len(cfg.Secret) > 0 {
		secret = fmt.Sprint(auth.Secret(cfg.Secret)) // a placeholder
	}
	return fmt.Sprintf("{Addrs:%v Secret:%s SecretFile:%s SecretFunc:%t TLS:%t Sessions:%d "+
		"DialContext:%t Logger:%t Name:%s Program:%s Supervised:%t RenewInterval:%v}",
		cfg.Addrs, secret, cfg.SecretFile, cfg.SecretFunc != nil, cfg.TLS != nil, cfg.Sessions,
		cfg.DialContext != nil, cfg.Logger != nil, cfg.Name, cfg.Program, cfg.Supervised, cfg.RenewInterval)
}

// GoString is String, for the verb %#v.
func (cfg Config) GoString() string { return cfg.String() }

// String returns the client's addresses and name.
func (c *Client) String() string {
	if c == nil {
		return "<nil>"
	}
	return fmt.Sprintf("{Addrs:%v Name:%s}", c.cfg.Addrs, c.name)
}

// GoString is String, for the verb %#v.
func (c *Client) GoString() string { return c.String() }
