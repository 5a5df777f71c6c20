package invariants

// Violation is the value of the panic of a failed Assert. Code that recovers from panics lets it through.
type Violation string

func (v Violation) Error() string { return "invariant violated: " + string(v) }

// Assert panics unless a rule holds. Call it under "if Debug", so that a plain build does not
// even evaluate the condition.
func Assert(holds bool, rule string) {
	if !holds {
		panic(Violation(rule))
	}
}
