// Package scripted is a fake Ticketing server for testing clients, in Go or, over a listener, in any language.
// A test scripts its reaction to each request frame; without a script it behaves like a real server.
//
// A [Server] accepts connections through [Server.DialContext] (in memory, so that a test can run in the virtual
// time of testing/synctest) or through [Server.Serve]. Each connection follows a script: one [Order] for each
// frame that the client sends. After the end of its script, the connection follows [Server.Otherwise]. The
// default is [Honest]: queues, leases, waits and tokens as in protocol §3 to §5.
//
//	srv := scripted.New()
//	srv.Script( // for the first connection
//		scripted.Grant(7),                       // 1st frame: granted, token 7
//		scripted.Silent(),                       // 2nd: never answered
//		scripted.After(3*time.Second, scripted.Timeout()),
//		scripted.CutInside(5),                   // 4th: closes after reading 5 bytes
//	)
//	srv.Script(scripted.Error("not_active"))     // for the second
//	c, _ := client.New(client.Config{Addrs: []string{"any:1"}, DialContext: srv.DialContext})
//
// Several servers form a [Network], which connects by address, to script a cluster's redirects. [Server.Frames]
// returns the requests that have arrived.
//
// A Server starts goroutines and timers; [Server.Close] stops them. It validates frames as strictly as a real
// server (protocol §1.4), but has none of its limits (§7).
//
// "§" cites docs/reference/protocol.md, and "E" with a number cites protocol-extensions.md beside it.
package scripted
