package codec

import "testing"

// Each reason for closing a connection has one word on the wire (§6).
func TestReasonWords(t *testing.T) {
	for reason, word := range map[Reason]string{
		ReasonBadOp:       "bad_op",
		ReasonBadRequest:  "bad_request",
		ReasonBadLease:    "bad_lease",
		ReasonBadKey:      "bad_key",
		ReasonLineTooLong: "line_too_long",
		ReasonAuthFailed:  "auth_failed",
		ReasonNoLeader:    "no_leader",
		ReasonNotActive:   "not_active",
	} {
		if got := reason.String(); got != word {
			t.Errorf("Reason(%d).String() = %q, want %q", reason, got, word)
		}
		if got, ok := ParseReason(word); !ok || got != reason {
			t.Errorf("ParseReason(%q) = %v, %v; want %v, true", word, got, ok, reason)
		}
		if got, ok := ParseReason([]byte(word)); !ok || got != reason {
			t.Errorf("ParseReason([]byte(%q)) = %v, %v; want %v, true", word, got, ok, reason)
		}
		if got, want := string(AppendError(nil, reason)), "E"+word+"\n"; got != want {
			t.Errorf("AppendError(%v) = %q, want %q", reason, got, want)
		}
	}
}

func TestThereAreExactlyEightReasons(t *testing.T) {
	known := 0
	for value := range 256 {
		if _, ok := ParseReason(Reason(value).String()); ok {
			known++
		}
	}
	if known != 8 {
		t.Errorf("%d reasons have a word on the wire, want the 8 of §6", known)
	}
}

func TestParseReasonRefusesOtherWords(t *testing.T) {
	for _, word := range []string{"", "none", "unknown", "bad_op ", "BAD_OP", "bad_o", "bad_keyy", "bad_key\r"} {
		if got, ok := ParseReason(word); ok || got != ReasonNone {
			t.Errorf("ParseReason(%q) = %v, %v; want none, false", word, got, ok)
		}
	}
}

const undefinedReason = ReasonNotActive + 1

func TestUndefinedReasonPrintsAsUnknown(t *testing.T) {
	if got := undefinedReason.String(); got != "unknown" {
		t.Errorf("an undefined reason prints as %q, want %q", got, "unknown")
	}
}

func TestAppendErrorPanicsWithoutAReason(t *testing.T) {
	for _, reason := range []Reason{ReasonNone, undefinedReason} {
		t.Run(reason.String(), func(t *testing.T) {
			defer func() { _ = recover() }()
			frame := AppendError(nil, reason)
			t.Errorf("AppendError(%d) = %q, want a panic", reason, frame)
		})
	}
}
