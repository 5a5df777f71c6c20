// Package hoststest tests cluster apply and cluster install on hosts with real systemd, sshd and sudo.
//
// Each host is a copy of this machine in namespaces of its own, and so is the workstation. They have
// keys that the test makes, and a network that leads nowhere else. The tests need root.
package hoststest
