// Package hoststest tests cluster apply and cluster install on hosts with real systemd, sshd and sudo.
//
// Each host, and the workstation, is a copy of this machine in its own namespaces. They have
// SSH keys that the test generates, and an isolated network. The tests need root.
package hoststest
