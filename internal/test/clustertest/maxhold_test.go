package clustertest

import (
	"os"
	"path/filepath"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// A recovery from any disk must outwait the leases that any member can have granted.
func TestDiskRecordsTheMaxHoldOfOtherMembers(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 2)
	c.Nodes[0].Start("MAX_HOLD=2h")
	without := c.Nodes[1].Start("MAX_HOLD=0s")
	c.Until("it is recorded", func() bool {
		_, err := os.Stat(filepath.Join(without.Data, "max-hold-2h0m0s"))
		return err == nil
	})
}
