// Package node runs a server process, from validated settings to the end of the drain (the graceful
// shutdown). It handles signals, reloads, systemd notifications and the open file limit.
//
// It connects package loop, which serves clients, with server/admin, server/gateway, cluster and
// internal/statedir. The serve command calls it.
package node
