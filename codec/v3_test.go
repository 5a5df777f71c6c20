package codec

import (
	"bytes"
	"testing"
)

// The server reads the requests of the published Rust client, and answers as that client expects. The client's
// side of this package writes the same requests, and reads the replies.
func TestV3FramesMatchTheRustClient(t *testing.T) {
	const (
		// op, length, id, wait, lease, key "hello"
		acquireKey = "41 000f 0000000000000001 05 1e 68656c6c6f"
		// op, length, id, token, key "hello"
		releaseKey = "52 0015 0000000000000002 0000000000000029 68656c6c6f"
		// In a set, a count replaces the key. Then "from" and "to" follow, each after its length.
		acquireSet = "53 0013 0000000000000002 05 1e 02 04 66726f6d 02 746f"
		releaseSet = "47 0019 0000000000000003 000000000000002a 02 04 66726f6d 02 746f"
	)
	for _, c := range []struct {
		name          string
		request, keys string
		result        Result
		reply         string // op, length, id, and any token, slot or error code
	}{
		{"granted", acquireKey, "hello", Result{Status: StatusGranted, Token: 0x29}, "41 0010 0000000000000001 0000000000000029"},
		{"timed out", acquireKey, "hello", Result{Status: StatusTimedOut}, "54 0008 0000000000000001"},
		{"busy", acquireKey, "hello", Result{Status: StatusBusy}, "42 0008 0000000000000001"},
		{"indeterminate", acquireKey, "hello", Result{Status: StatusIndeterminate}, "49 0008 0000000000000001"},
		{"moved", acquireKey, "hello", Result{Status: StatusMoved, Slot: 2}, "4d 0009 0000000000000001 02"},
		{"bad lease", acquireKey, "hello", Result{Status: StatusBadLease}, "45 0009 0000000000000001 02"},
		{"released", releaseKey, "hello", Result{Status: StatusReleased}, "52 0008 0000000000000002"},
		{"not held", releaseKey, "hello", Result{Status: StatusNotHeld}, "4e 0008 0000000000000002"},
		{"set granted", acquireSet, "from to", Result{Status: StatusGranted, Token: 0x2a}, "53 0010 0000000000000002 000000000000002a"},
		{"set released", releaseSet, "from to", Result{Status: StatusReleased}, "47 0008 0000000000000003"},
	} {
		t.Run(c.name, func(t *testing.T) {
			command := checkV3Request(t, fromHex(c.request), c.keys)
			c.result.ID = command.ID
			c.result.Tag = command.Tag
			checkV3Reply(t, c.result, fromHex(c.reply))
		})
	}
}

// checkV3Request parses a request for keys, and checks that the client's side writes the command as the same bytes.
// An acquire must ask for a wait of 5 s.
func checkV3Request(t *testing.T, request []byte, keys string) Command {
	t.Helper()
	command, got := parseAs(Protocol3, request)
	if want := frameOf(len(request)); got != want {
		t.Fatalf("the request's outcome is %v, want %v", got, want)
	}
	if string(command.Keys) != keys {
		t.Errorf("the keys are %q, want %q", command.Keys, keys)
	}
	written := AppendV3Release(nil, command.ID, command.Token, command.Keys)
	if command.Verb == VerbAcquire {
		const waitSeconds = 5
		const marginMillis = 50 // the server times out early, so that its reply arrives within the wait
		if want := uint32(waitSeconds*1000 - marginMillis); command.WaitMillis != want {
			t.Errorf("the wait is %d ms, want %d", command.WaitMillis, want)
		}
		written = AppendV3Acquire(nil, command.ID, waitSeconds, uint8(command.Seconds), command.Keys)
	}
	if !bytes.Equal(written, request) {
		t.Errorf("the parsed request is written as %x, want %x", written, request)
	}
	return command
}

// checkV3Reply checks that the server writes result as wantFrame, and that the client's side reads it back.
func checkV3Reply(t *testing.T, result Result, wantFrame []byte) {
	t.Helper()
	server := Wire{Protocol: Protocol3}
	frame := server.AppendResult(nil, &result)
	if !bytes.Equal(frame, wantFrame) {
		t.Errorf("the reply is %x, want %x", frame, wantFrame)
	}
	var reply V3Reply
	if got, want := replyOutcome(ParseV3Reply(frame, &reply)), frameOf(len(frame)); got != want {
		t.Fatalf("ParseV3Reply(%x) is %v, want %v", frame, got, want)
	}
	if reply.ID != result.ID {
		t.Errorf("the reply's ID is read as %d, want %d", reply.ID, result.ID)
	}
	if reply.Token != result.Token {
		t.Errorf("the reply's token is read as %d, want %d", reply.Token, result.Token)
	}
}

// In protocol 3, an invalid field fails only its request: the frame is consumed, and the command has a fault.
// A broken frame has a reason instead, which closes the connection.
func TestV3InvalidRequests(t *testing.T) {
	const id, token, wait, lease = 1, 1, 0, 1
	acquireKeys := func(keys string) []byte { return AppendV3Acquire(nil, id, wait, lease, []byte(keys)) }
	for name, c := range map[string]struct {
		frame  []byte
		fault  Status
		reason Reason
	}{
		"valid: longest lease, unusual key": {frame: AppendV3Acquire(nil, id, wait, refMaxLease, []byte("\x00\té"))},
		"valid: the longest frame":          {frame: AppendV3Release(nil, id, token, []byte(longestKeys(refMaxSetKeys)))},

		// The lease and the token are checked before the keys.
		"lease too long, empty key": {frame: AppendV3Acquire(nil, id, wait, refMaxLease+1, nil), fault: StatusBadLease},
		"lease 0, descending keys":  {frame: AppendV3Acquire(nil, id, wait, 0, []byte("b a")), fault: StatusBadLease},
		"token 0, empty key":        {frame: AppendV3Release(nil, id, 0, nil), fault: StatusBadToken},

		"empty key":                  {frame: acquireKeys(""), fault: StatusBadKey},
		"key too long":               {frame: acquireKeys(letters(refMaxKey + 1)), fault: StatusBadKey},
		"key with a carriage return": {frame: acquireKeys("k\r"), fault: StatusBadKey},
		"key with a space":           {frame: fromHex("41 000d 0000000000000001 00 01 612062"), fault: StatusBadKey},

		// A set is checked in this order: the count and the lengths, each key, the order of the keys.
		"one key too many, and it is bad":  {frame: acquireKeys("a b c d e f g h i j k l m n o p \xff"), fault: StatusBadKeySet},
		"set of no keys":                   {frame: fromHex("53 000b 0000000000000001 00 01 00"), fault: StatusBadKeySet},
		"set whose last key is cut":        {frame: fromHex("53 000d 0000000000000001 00 01 01 02 61"), fault: StatusBadKeySet},
		"set with a byte too many":         {frame: fromHex("53 000e 0000000000000001 00 01 01 01 61 00"), fault: StatusBadKeySet},
		"set whose first key is bad":       {frame: acquireKeys("a\n b"), fault: StatusBadKey},
		"descending keys, one of them bad": {frame: acquireKeys("b a \xff"), fault: StatusBadKey},
		"descending keys":                  {frame: acquireKeys("b a"), fault: StatusBadKeySet},
		"duplicate keys":                   {frame: acquireKeys("a a"), fault: StatusBadKeySet},

		"request ID 0":                           {frame: AppendV3Acquire(nil, 0, wait, lease, []byte("k")), reason: ReasonBadRequest},
		"length 16, one below the op's minimum":  {frame: fromHex("47 0010"), reason: ReasonBadRequest},
		"length 2082, one above the maximum":     {frame: fromHex("47 0822"), reason: ReasonLineTooLong},
		"keep-alive, which only protocol 1 uses": {frame: []byte("\n"), reason: ReasonBadOp},
	} {
		command, got := parseAs(Protocol3, c.frame)
		if want := frameUnless(c.reason, c.frame); got != want {
			t.Errorf("%s: the outcome is %v, want %v", name, got, want)
		}
		if command.Fault != c.fault {
			t.Errorf("%s: the fault is %q, want %q", name, faultNames[command.Fault], faultNames[c.fault])
		}
	}
}

var faultNames = map[Status]string{
	0: "none", StatusBadKey: "bad key", StatusBadLease: "bad lease", StatusBadKeySet: "bad key set", StatusBadToken: "bad token",
}
