//go:build linux

package host

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"ticketing.example/cluster/state"
	"ticketing.example/cmd/ticketing/prepare"
	"ticketing.example/internal/config/credentials"
)

const helloTimeout = 5 * time.Second

// queryPeers asks the other configured nodes for the cluster's members, and stores the conclusions in
// h.answers. disk is the member ID in the local data directory. The request is the peer protocol's hello from
// a sender that belongs to no cluster, so it changes nothing on those nodes.
func (h *Host) queryPeers(settings prepare.Settings, disk string) {
	config, err := credentials.LoadNodeTLS(settings["CLUSTER_TLS_CERT_FILE"], settings["CLUSTER_TLS_KEY_FILE"], settings["CLUSTER_TLS_CA_FILE"])
	if err != nil { // the check reports it
		return
	}
	client := &http.Client{Timeout: helloTimeout, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	members, failures := make([][]state.Member, len(h.bundle.Manifest.Others)), make([]error, len(h.bundle.Manifest.Others))
	var all sync.WaitGroup
	for i, addr := range h.bundle.Manifest.Others {
		all.Go(func() { members[i], failures[i] = queryMembers(client, addr) })
	}
	all.Wait()
	known := slices.Concat(members...)
	h.record.Bootstrapped = h.record.Bootstrapped || len(known) > 0
	h.answers.Isolated = len(known) == 0
	h.answers.OtherCARuns = errors.As(errors.Join(failures...), &x509.UnknownAuthorityError{})
	h.answers.Awaited = slices.ContainsFunc(known, func(m state.Member) bool {
		return m.Name == settings["CLUSTER_NODE_ID"] && (m.ID == 0 || fmt.Sprintf("%016x", m.ID) == disk)
	})
}

// queryMembers returns the members that the node at addr knows: none if it has no data. It repeats the path and
// the format of a hello, which package cluster does not export (cluster/hello.go).
func queryMembers(client *http.Client, addr string) ([]state.Member, error) {
	response, err := client.Post("https://"+addr+"/ticketing/hello", "application/json", strings.NewReader(`{"id":"1"}`))
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	var answer struct{ Members []state.Member }
	err = json.NewDecoder(response.Body).Decode(&answer)
	return answer.Members, err
}
