package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"ticketing.example/auth"
	"ticketing.example/client"
	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/config/setting"
)

// connectFlags say how the client commands (lock, acquire, release, inspect) connect to a server.
type connectFlags struct {
	Addr setting.Servers `env:"TICKETING_ADDR" default:"127.0.0.1:5225" range:"host:port, or a comma-separated list without duplicates" placeholder:"HOST:PORT,..." help:"The server, or the nodes of a cluster. If /etc/ticketing-cli exists, its ticketing.env replaces the default."`
	credentialFlags

	holderProgram string        // set by lockCmd.Run to CMD, for the default holder name; empty means ticketing
	config        client.Config // set by connect, with the secret as it was first read
}

// credentialFlags authenticate the client, and say which servers it trusts.
type credentialFlags struct {
	SecretFile setting.Text `env:"AUTH_SECRET_FILE" range:"a file of secrets, one per line" placeholder:"FILE" help:"Secret file; its first secret is used. Alternative: the variable AUTH_SECRET, which the flag overrides."`
	TLSCA      setting.Text `name:"tls-ca" env:"TICKETING_TLS_CA" range:"a PEM certificate file" placeholder:"FILE" help:"CA certificates that verify the server. Enables TLS."`
	TLSCert    setting.Text `name:"tls-cert" env:"TICKETING_TLS_CERT" range:"a PEM certificate file" placeholder:"FILE" help:"Client certificate chain. Needs --tls-key."`
	TLSKey     setting.Text `name:"tls-key" env:"TICKETING_TLS_KEY" range:"a PEM private key file" placeholder:"FILE" help:"Client private key."`

	fileByFlag         bool // SecretFile is from the command line, and overrides AUTH_SECRET
	ownsSecretVariable bool // AUTH_SECRET is meant for Ticketing, not for the user's application; set by load
}

// renewInterval bounds how long a command keeps running after an operator has freed its key: only a renewal
// reveals that.
const renewInterval = 10 * time.Second

// connect creates the client, which dials on first use.
func (f *connectFlags) connect(environ []string) (*client.Client, error) {
	secrets, encryption, err := f.load(environ)
	if err != nil {
		return nil, err
	}
	f.tlsFiles().FollowRenewals(encryption, func(err error) {
		fmt.Fprintf(os.Stderr, "ticketing: warning: using the last client certificate: %s\n", oneLine(err.Error()))
	})
	cfg := client.Config{Addrs: f.Addr.List(), TLS: encryption, Sessions: 1, Program: f.holderProgram, RenewInterval: renewInterval}
	cfg.Secret = secrets.First()
	f.config = cfg
	if f.SecretFile.Given {
		cfg.Secret, cfg.SecretFunc = nil, f.rereadSecret(environ, secrets)
	}
	c, err := client.New(cfg)
	if err != nil {
		return nil, settingFailed(err)
	}
	return c, nil
}

// secretVariable has no flag, because other users of the machine could read a command line.
const secretVariable = "AUTH_SECRET"

// read is like load, but returns only the first secret.
func (f *credentialFlags) read(environ []string) (secret []byte, encryption *tls.Config, err error) {
	secrets, encryption, err := f.load(environ)
	return secrets.First(), encryption, err
}

// load reads the secrets and the TLS files. Each result is nil if it is not configured.
func (f *credentialFlags) load(environ []string) (all *auth.Secrets, encryption *tls.Config, err error) {
	if all, err = f.loadSecrets(environ); err != nil {
		return nil, nil, err
	}
	encryption, err = f.tlsFiles().Load()
	return all, encryption, err
}

func (f *credentialFlags) tlsFiles() *credentials.ClientTLS {
	return &credentials.ClientTLS{CA: f.TLSCA, Cert: f.TLSCert, Key: f.TLSKey}
}

// commandLine returns the flags as arguments. With the same environment, they connect another process to the
// same server.
func (f *connectFlags) commandLine() []string {
	all := []string{"--addr=" + string(f.Addr)}
	for name, value := range map[string]setting.Text{
		"--secret-file=": f.SecretFile, "--tls-ca=": f.TLSCA, "--tls-cert=": f.TLSCert, "--tls-key=": f.TLSKey,
	} {
		if value.Given {
			all = append(all, name+value.Value)
		}
	}
	return all
}

// AfterApply is a kong hook. It records whether SecretFile came from the flag or from AUTH_SECRET_FILE.
func (f *credentialFlags) AfterApply(ctx *kong.Context) error {
	f.fileByFlag = isOnCommandLine(ctx, "secret-file")
	return nil
}

// secretSource says where to read the secrets. With the flag --secret-file, it ignores AUTH_SECRET.
func (f *credentialFlags) secretSource(environ []string) *credentials.Secrets {
	secrets := &credentials.Secrets{ValueName: secretVariable, File: f.SecretFile, FileName: "AUTH_SECRET_FILE (--secret-file)"}
	if !f.fileByFlag {
		secrets.Value.Value, secrets.Value.Given = lookupEnv(environ, secretVariable)
	}
	return secrets
}

// loadSecrets loads the secrets, and sets f.ownsSecretVariable. It refuses AUTH_SECRET together with
// AUTH_SECRET_FILE: an inherited file may give access to far more keys than the secret that was meant.
func (f *credentialFlags) loadSecrets(environ []string) (*auth.Secrets, error) {
	source := f.secretSource(environ)
	all, err := source.Load()
	if source.Value.Given && source.File.Given {
		return nil, fmt.Errorf("%w; if %s belongs to your application, give the file with the flag --secret-file", err, secretVariable)
	}
	variable, _ := lookupEnv(environ, secretVariable)
	f.ownsSecretVariable = !f.fileByFlag || containsSecret(variable, all)
	return all, err
}

// containsSecret reports whether any line of text is one of secrets.
func containsSecret(text string, secrets *auth.Secrets) bool {
	return slices.ContainsFunc(strings.Split(string(auth.DecodeText([]byte(text))), "\n"), func(line string) bool {
		return secrets.AcceptsBearer(strings.Trim(line, " \t\r"))
	})
}

// rereadSecret returns a client.Config.SecretFunc that picks up a rotated secret. Its first call returns the
// loaded secret, and later calls read --secret-file again. It warns once whenever the file becomes unusable.
func (f *credentialFlags) rereadSecret(environ []string, loaded *auth.Secrets) func(context.Context) ([]byte, error) {
	source, warned := f.secretSource(environ), false
	return func(context.Context) ([]byte, error) {
		if first := loaded; first != nil {
			loaded = nil
			return first.First(), nil
		}
		secrets, err := source.Load()
		if err != nil && !warned {
			fmt.Fprintf(os.Stderr, "ticketing: warning: using the last secret: %s\n", oneLine(err.Error()))
		}
		warned = err != nil
		return secrets.First(), err
	}
}
