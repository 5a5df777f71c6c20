package main

import (
	"context"
	"fmt"
	"os"

	"ticketing.example/auth"
)

// spelled returns the first secret as the client takes it. With a byte order mark, the client tries both spellings.
func spelled(secrets *auth.Secrets) []byte {
	secret, marked := secrets.First()
	if marked != nil {
		return marked
	}
	return secret
}

// rereadSecret returns a client.Config.SecretFunc that gives the loaded secret first, and then reads
// --secret-file at each call. It warns once each time that the file becomes unusable.
func (f *credentialFlags) rereadSecret(environ []string, loaded *auth.Secrets) func(context.Context) ([]byte, error) {
	source, warned := f.secrets(environ), false
	return func(context.Context) ([]byte, error) {
		if first := loaded; first != nil {
			loaded = nil
			return spelled(first), nil
		}
		secrets, err := source.Load()
		if err != nil && !warned {
			fmt.Fprintf(os.Stderr, "ticketing: warning: using the last secret: %s\n", oneLine(err.Error()))
		}
		warned = err != nil
		return spelled(secrets), err
	}
}
