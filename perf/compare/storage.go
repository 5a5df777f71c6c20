package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/test/servertest"
)

// fileSystem is a kind of volume for a cluster's nodes.
type fileSystem struct {
	id string // for the -fs flag
	servertest.FileSystem
}

var fileSystems = []fileSystem{{"ext4", servertest.Ext4}, {"xfs", servertest.XFS}, {"ext4-no-journal", servertest.Ext4NoJournal}}

// storage is where the nodes of clusters keep their logs.
type storage struct {
	title     string
	newVolume func() (*servertest.Volume, error) // nil means that all nodes share the file system of dataParent
	idle      []*servertest.Volume               // kept for the next cluster, because making one takes seconds
}

// dataParent is the directory of this program, because /tmp may not be on a real disk.
func dataParent() string { return filepath.Dir(os.Args[0]) }

// chooseStorage follows the -fs flag. By default it prefers a journal, because most users have one and it makes syncs slower.
func (o *options) chooseStorage() (*storage, error) {
	for _, fs := range fileSystems {
		if fs.id == o.fs {
			return o.volumesOf(fs.FileSystem)
		}
	}
	if o.fs != "" && o.fs != "host" {
		return nil, fmt.Errorf("-fs: no file system is called %q: must be ext4, xfs, ext4-no-journal or host", o.fs)
	}
	title, journalled := describeFileSystem(dataParent())
	host := &storage{title: title + ", which all nodes share"}
	if journalled || o.fs == "host" {
		return host, nil
	}
	volumes, err := o.volumesOf(servertest.Ext4)
	if err != nil {
		o.logf("cannot make a file system with a journal: %v", err)
		return host, nil
	}
	return volumes, nil
}

// volumesOf returns a storage with a volume for each node, if this machine can make one.
func (o *options) volumesOf(fs servertest.FileSystem) (*storage, error) {
	create, device := servertest.NewDirectVolume, "a loop device with direct I/O"
	if o.quick {
		create, device = servertest.NewVolume, "a sparse loop device"
	}
	probe, err := create(dataParent(), fs)
	if err != nil {
		return nil, err
	}
	probe.Close()
	return &storage{
		title:     fmt.Sprintf("%s, on %s for each node", fs.Title, device),
		newVolume: func() (*servertest.Volume, error) { return create(dataParent(), fs) },
	}, nil
}

func describeFileSystem(dir string) (title string, journalled bool) {
	var fs unix.Statfs_t
	var file unix.Stat_t
	if unix.Statfs(dir, &fs) != nil || unix.Stat(dir, &file) != nil {
		return "an unknown file system", false
	}
	switch fs.Type {
	case unix.XFS_SUPER_MAGIC:
		return servertest.XFS.Title, true
	case unix.EXT4_SUPER_MAGIC:
		device, _ := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(file.Dev), unix.Minor(file.Dev)))
		task, err := os.ReadFile(filepath.Join("/sys/fs/ext4", filepath.Base(device), "journal_task"))
		if err != nil {
			return "ext4", false
		}
		if strings.Contains(string(task), "none") {
			return servertest.Ext4NoJournal.Title, false
		}
		return servertest.Ext4.Title, true
	}
	return fmt.Sprintf("a file system other than ext4 and XFS (type %#x)", fs.Type), false
}

// usualStorage is the title that the method in performance.md names, so that the tables need not repeat it.
const usualStorage = "ext4 with a journal, on a loop device with direct I/O for each node"

// caption names the file system below a table.
func (s *storage) caption() string { return "\nA cluster's logs are on " + s.title + ".\n" }

// take returns the volume that has been idle longest. Rigs return theirs in reverse order, so contestants swap volumes.
func (s *storage) take() (*servertest.Volume, error) {
	if len(s.idle) == 0 {
		return s.newVolume()
	}
	v := s.idle[0]
	s.idle = s.idle[1:]
	return v, nil
}

// closeIdle frees the disk space of the volumes that no rig uses.
func (s *storage) closeIdle() {
	for _, v := range s.idle {
		v.Close()
	}
	s.idle = nil
}

// nodeDir returns an empty directory for one node of a cluster.
func (r *rig) nodeDir() (string, error) {
	if r.storage.newVolume == nil {
		return r.dataDir()
	}
	v, err := r.storage.take()
	if err != nil {
		return "", fmt.Errorf("%w; -fs=host needs no volumes", err)
	}
	r.onClose(func() { r.storage.idle = append(r.storage.idle, v) })
	return r.tempDir(v.Dir, "compare-data-")
}
