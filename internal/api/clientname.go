package api

import (
	"cmp"
	"strings"
)

// DescribeClient describes a client by the name that it gave, and by its connection c, which may be nil. The result is not
// escaped. CN is c.Name, the common name of its certificate, and is left out if there is none:
//
//	NAME as CN at ADDR
//	NAME as CN, last at ADDR    the connection has closed
//	CN at ADDR                  the client gave no name
//	CN at ADDR (disconnected)   likewise, and the connection has closed
//	NAME via HTTP
//	NAME                        the connection is unknown
//
// A named client is never called disconnected: it may hold its lock over another connection.
func DescribeClient(name string, c *Client) string {
	switch {
	case c == nil:
		return cmp.Or(name, "an unknown client")
	case strings.HasSuffix(c.Address, ":0"): // port 0 marks the HTTP API
		return name + " via HTTP"
	case name == "":
		return describeUnnamed(c)
	}
	if c.Name != "" {
		name += " as " + c.Name
	}
	if !c.Ended.IsZero() {
		name += ", last"
	}
	return name + " at " + c.Address
}

func describeUnnamed(c *Client) string {
	text := c.Address
	if c.Name != "" {
		text = c.Name + " at " + c.Address
	}
	if !c.Ended.IsZero() {
		return text + " (disconnected)"
	}
	return text
}
