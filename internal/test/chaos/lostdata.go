package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"ticketing.example/internal/test/servertest"
)

// A corrupter kills a running node and damages its data. It returns a description of the damage.
type corrupter func(n *nemesis, one *node) (what string, err error)

// dataLoss returns a fault in which a node loses data and restarts at once, possibly while
// the others have no leader. The cluster must not forget anything. If the node refuses to
// run, the nemesis replaces it, as its error message advises.
func dataLoss(corrupt corrupter) func(context.Context, *nemesis) (string, func() error, error) {
	return func(ctx context.Context, n *nemesis) (string, func() error, error) {
		if !servertest.Until(n.canLoseAVoter) {
			n.problem("the cluster has no leader with %d voters", voters)
			return "left out", nothingToHeal, nil
		}
		one := n.victim()
		what, err := corrupt(n, one)
		if err != nil {
			return "", nil, err
		}
		what, one.corrupted = one.Name+": "+what, true
		if err := one.start(ctx); err != nil {
			n.lost = append(n.lost, one)
			return what + "; it does not start", nothingToHeal, nil
		}
		return what, func() error {
			if err, ended := one.awaitExit(diskFailureTimeout / 2); ended {
				n.say("%s exited: %v", one.Name, err)
				n.lost = append(n.lost, one)
			}
			return nil
		}, nil
	}
}

// canLoseAVoter reports whether a quorum would remain. A node that has just been replaced is still a learner.
func (n *nemesis) canLoseAVoter() bool {
	leader := n.leader()
	if leader == nil {
		return false
	}
	count := 0
	for _, m := range leader.Status().Members {
		if m.Voter {
			count++
		}
	}
	return count >= voters
}

// lastLog returns the node's last WAL segment, and its length without trailing zeros.
func (n *node) lastLog() (path string, used int, err error) {
	files, err := filepath.Glob(filepath.Join(n.Data, "wal", "*.wal")) // sorted
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("%s has no log", n.Name)
	}
	if err != nil {
		return "", 0, err
	}
	path = files[len(files)-1]
	data, err := os.ReadFile(path)
	return path, len(bytes.TrimRight(data, "\x00")), err
}

// damage flips one bit in the last WAL segment.
func damage(n *nemesis, one *node) (string, error) {
	one.kill()
	path, used, err := one.lastLog()
	if err != nil {
		return "", err
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return "", err
	}
	defer f.Close()
	at := n.random.Int64N(int64(used))
	var b [1]byte
	if _, err = f.ReadAt(b[:], at); err == nil {
		b[0] ^= 1 << n.random.IntN(8)
		_, err = f.WriteAt(b[:], at)
	}
	return fmt.Sprintf("byte %d of the %d of its log is changed", at, used), err
}

// truncate cuts the last WAL segment at a random offset.
func truncate(n *nemesis, one *node) (string, error) {
	one.kill()
	path, used, err := one.lastLog()
	if err != nil {
		return "", err
	}
	at := n.random.Int64N(int64(used))
	return fmt.Sprintf("its log is cut to %d of %d bytes", at, used), os.Truncate(path, at)
}

// loseFiles removes all data, the whole WAL, or its last segment.
func loseFiles(n *nemesis, one *node) (string, error) {
	one.kill()
	switch n.random.IntN(3) {
	case 0:
		return "all files are gone", one.wipe()
	case 1:
		return "the log is gone", os.RemoveAll(filepath.Join(one.Data, "wal"))
	}
	path, _, err := one.lastLog()
	if err != nil {
		return "", err
	}
	return "the last file of the log is gone", os.Remove(path)
}

// restoreOld rolls the node's data back to a copy that was made while it ran.
func restoreOld(n *nemesis, one *node) (string, error) {
	copied := filepath.Join(one.dir, one.Name+".old")
	defer os.RemoveAll(copied)
	if err := runTool("", "cp", "-r", "--sparse=always", one.Data, copied); err != nil {
		return "", err
	}
	age := n.between(100*time.Millisecond, 2*time.Second)
	time.Sleep(age)
	one.kill()
	err := one.wipe()
	for _, part := range []string{"wal", "snap"} {
		err = errors.Join(err, runTool("", "cp", "-r", "--sparse=always", filepath.Join(copied, part), one.Data))
	}
	return fmt.Sprintf("its data is %v old", age.Round(time.Millisecond)), err
}

// replaceNode replaces a healthy node with an empty one, which copies the data from the others.
func replaceNode(_ context.Context, n *nemesis) (string, func() error, error) {
	one := n.victim()
	return one.Name, func() error { n.lost = append(n.lost, one); return nil }, nil
}

// replace removes a node from the cluster, wipes its disk, and adds it again.
func (n *nemesis) replace(ctx context.Context, one *node) error {
	var err error
	for _, change := range []struct {
		args []string
		done string // the refusal that means "already done": a failover can lose the first reply
	}{
		{[]string{"remove", one.Name}, "is not a member"},
		{[]string{"add", one.Name, "--peer", n.cluster.peerAddr(one), "--client", one.ClientAddr()}, "is a member"},
	} {
		for deadline := time.Now().Add(2 * n.timeout(recoveryTimeout)); ; n.sleep(ctx, statusInterval) {
			if leader := n.leader(); leader != nil {
				if err = n.cluster.control(ctx, leader, change.args...); err == nil || strings.Contains(err.Error(), change.done) {
					break
				}
			}
			if time.Now().After(deadline) {
				n.problem("%s cannot be replaced: %v", one.Name, err)
				return nil
			}
		}
		one.kill()
		if err := one.wipe(); err != nil {
			return err
		}
	}
	one.corrupted = false
	n.say("%s is replaced", one.Name)
	return nil
}
