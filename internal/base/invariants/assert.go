package invariants

// Violation is the panic value of a failed Assert. Code that recovers from panics must re-panic with it.
type Violation string

func (v Violation) Error() string { return "invariant violated: " + string(v) }

// Assert panics unless a rule holds. Call it under "if Debug", so that a plain build does not
// even evaluate the condition.
func Assert(holds bool, rule string) {
	if !holds {
		panic(Violation(rule))
	}
}
