package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"ticketing.example/internal/api"
	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/config/setting"
)

// resumeCmd cancels the pause after a crash or a cluster recovery. During that pause no key is granted,
// because holders that the server has forgotten may still be working.
type resumeCmd struct {
	AdminAddr setting.HostPort `env:"ADMIN_ADDR" default:"127.0.0.1:5280" range:"host:port" placeholder:"HOST:PORT" help:"The admin endpoint of the node."`
	tokenFlag
}

// Run cancels the pause.
func (c *resumeCmd) Run(ctx context.Context, p *process) error {
	token, err := credentials.AdminToken(c.AdminTokenFile)
	if err != nil {
		return err
	}
	body, err := api.Do(ctx, string(c.AdminAddr), token, http.MethodPost, "/resume", []byte("{}"))
	var answer api.ResumeAnswer
	if err == nil {
		err = json.Unmarshal(body, &answer)
	}
	if err != nil {
		return adminFailed(fmt.Sprintf("resume at %s", c.AdminAddr), err)
	}
	text := "keys are granted again"
	if !answer.Paused {
		text = "there was no pause: keys are granted"
	}
	_, err = fmt.Fprintln(p.stdout, text)
	return err
}
