package cluster

import (
	"compress/gzip"
	"encoding/json"
	"net/http"
	"sync"
)

// Without TLS, a small cluster can work unnoticed on a path that drops large packets (an MTU black hole), as long as
// its hello answers pass. Compression keeps them below the size of a packet for longer. net/http asks for gzip and
// decodes it by default.
//
// With TLS there is nothing to gain, because each handshake has packets of full size.

var compressors = sync.Pool{New: func() any {
	compressor, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // fails only for an invalid level
	return compressor
}}

// writeAnswer sends the answer to a hello. It ignores errors, because the requester retries.
func (n *Node) writeAnswer(w http.ResponseWriter, r *http.Request, a *helloAnswer) {
	w.Header().Set("Content-Type", "application/json")
	if n.links.tls != nil || r.Header.Get("Accept-Encoding") != "gzip" {
		_ = json.NewEncoder(w).Encode(a)
		return
	}
	w.Header().Set("Content-Encoding", "gzip")
	compressor := compressors.Get().(*gzip.Writer)
	defer compressors.Put(compressor)
	compressor.Reset(w)
	_ = json.NewEncoder(compressor).Encode(a)
	_ = compressor.Close()
}
