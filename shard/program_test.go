package shard

// A program is a string of bytes that the runner (runner_test.go) turns into commands on a shard.

import (
	"math/rand/v2"
	"testing"

	"pgregory.net/rapid"

	_ "ticketing.example/internal/test/seed" // fixes rapid's seed, so that runs are repeatable
)

// randomProgram returns uniformly random bytes.
func randomProgram(seed uint64, length int) []byte {
	random := rand.New(rand.NewPCG(seed, 0))
	program := make([]byte, length)
	for i := range program {
		program[i] = byte(random.Uint32())
	}
	return program
}

// For any sequence of commands, a shard behaves as the model (model_test.go) specifies. Rapid draws only a program's
// seed and length, because it prefers small bytes, which would choose few of the commands.
func TestPrograms(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		seed := rapid.Uint64().Draw(t, "seed")
		length := rapid.IntRange(0, 3000).Draw(t, "length")
		d := deployment(rapid.Bool().Draw(t, "journal"))
		runProgram(t, randomProgram(seed, length), d)
	})
}

// FuzzPrograms is TestPrograms for the fuzzer's programs. The fuzzer saves one that fails in testdata, where it
// becomes a regression test.
func FuzzPrograms(f *testing.F) {
	for seed := range uint64(16) {
		f.Add(randomProgram(seed, 300))
	}
	f.Fuzz(func(t *testing.T, program []byte) {
		if len(program) < 4096 {
			runProgram(t, program, singleNode)
			runProgram(t, program, inCluster)
		}
	})
}
