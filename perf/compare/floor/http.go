package floor

import (
	"fmt"
	"net"
	"net/http"
)

// ServeHTTP is the baseline for the HTTP API: net/http with an empty handler. It prints its address as Serve does.
func ServeHTTP() error {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	fmt.Println("client", ln.Addr())
	return http.Serve(ln, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
}
