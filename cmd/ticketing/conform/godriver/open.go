package main

import (
	"errors"
	"os"
	"strings"

	"ticketing.example/client"
)

func open(q *request) (*client.Client, error) {
	cfg, err := configOf(q)
	if err != nil {
		return nil, err
	}
	cfg.Name = q.Name
	return client.New(cfg)
}

func configOf(q *request) (cfg client.Config, err error) {
	switch {
	case q.Env != nil:
		return configFrom(q.Env)
	case q.FromEnv:
		cfg, err = client.ConfigFromEnv()
		return cfg, errors.Join(err, os.Chdir("/"))
	case q.CA != "": // only ConfigFromEnv reads PEM files
		env := map[string]string{"TICKETING_ADDR": strings.Join(q.Addresses, ","), "TICKETING_TLS_CA": q.CA}
		if q.Cert != "" {
			env["TICKETING_TLS_CERT"], env["TICKETING_TLS_KEY"] = q.Cert, q.CertKey
		}
		cfg, err = configFrom(env)
	}
	cfg.Addrs = q.Addresses
	cfg.Secret = []byte(q.Secret)
	cfg.SecretFile = q.SecretFile
	return cfg, err
}

// configFrom calls ConfigFromEnv with only these variables, and removes them afterwards.
func configFrom(env map[string]string) (client.Config, error) {
	os.Clearenv()
	defer os.Clearenv()
	for name, value := range env {
		if err := os.Setenv(name, value); err != nil {
			return client.Config{}, err
		}
	}
	return client.ConfigFromEnv()
}
