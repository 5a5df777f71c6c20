package queue

import (
	"math/rand/v2"
	"testing"
)

func TestQueue(t *testing.T) {
	var q Queue[int]
	var model []int
	random := rand.New(rand.NewPCG(1, 2))
	for i := range 10_000 {
		switch {
		case random.IntN(2*max(i%200, 1)) < 100:
			q.Push(i)
			model = append(model, i)
		case len(model) > 0:
			if item := q.Pop(); item != model[0] {
				t.Fatalf("%v, want the first of %v", item, model)
			}
			model = model[1:]
		}
		if q.Len() != len(model) {
			t.Fatalf("%d items, want %v", q.Len(), model)
		}
		for i, want := range model {
			if *q.At(i) != want {
				t.Fatalf("item %d is %d, want %d", i, *q.At(i), want)
			}
		}
	}
}

// The memory of a burst is given back, and that of a steady state is kept.
func TestMemory(t *testing.T) {
	var q Queue[int]
	fill := func(n int) {
		for i := range n {
			q.Push(i)
		}
		for range n {
			q.Pop()
		}
	}
	fill(maxIdleCapacity)
	if n := testing.AllocsPerRun(10, func() { fill(maxIdleCapacity) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
	if fill(maxIdleCapacity + 1); len(q.items) != 0 {
		t.Errorf("memory for %d items is kept", len(q.items))
	}
}
