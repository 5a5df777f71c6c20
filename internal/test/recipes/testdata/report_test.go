package report

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"testing"
	"time"

	"ticketing.example/client"
)

// EXAMPLE

func TestChildOutlivesTheFixture(t *testing.T) {
	child := exec.Command("sleep", "60")
	t.Run("fixture", func(t *testing.T) {
		newLocks(t)
		if err := child.Start(); err != nil {
			t.Fatal(err)
		}
	})
	child.Process.Kill()
	if child.Wait() == nil {
		t.Error("the fixture has waited for the child")
	}
}
