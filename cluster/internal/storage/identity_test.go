package storage

import (
	"testing"
	"testing/cryptotest"
	"time"
)

// The kernels of two clones of a running virtual machine can return the same random bytes.
func TestClonesGetDifferentIDs(t *testing.T) {
	var ids [2]uint64
	for i := range ids {
		cryptotest.SetGlobalRandom(t, 1)
		time.Sleep(time.Millisecond)
		ids[i] = NewIdentity("test", "n1", nil).ID
	}
	if ids[0] == ids[1] {
		t.Errorf("both clones have the ID %x", ids[0])
	}
}
