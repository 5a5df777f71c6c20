package report

import (
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"
)

// Bar is a progress bar on the last line of a terminal.
type Bar struct {
	Out     io.Writer
	Columns int // the terminal's width
	drawn   bool
}

// NewBar returns nil if out is not a terminal.
func NewBar(out io.Writer) *Bar {
	file, ok := out.(*os.File)
	if !ok {
		return nil
	}
	columns, _, err := term.GetSize(int(file.Fd()))
	if err != nil {
		return nil
	}
	return &Bar{Out: out, Columns: max(columns, 40)}
}

// Draw replaces the line with a bar and text. fraction is how much is done, from 0 to 1.
func (b *Bar) Draw(fraction float64, text string) {
	b.DrawText(progressBar(fraction, max(b.Columns-len([]rune(text))-4, 0)) + text)
}

// DrawText replaces the line with text alone.
func (b *Bar) DrawText(text string) {
	line := []rune(text)
	fmt.Fprintf(b.Out, "\r%s\x1b[K", string(line[:min(len(line), b.Columns-1)]))
	b.drawn = true
}

// Erase clears the line. b may be nil.
func (b *Bar) Erase() {
	if b != nil && b.drawn {
		fmt.Fprint(b.Out, "\r\x1b[K")
	}
}

func progressBar(fraction float64, width int) string {
	width = min(width, 40)
	if width < 8 {
		return ""
	}
	full := int(fraction * float64(width))
	return strings.Repeat("█", full) + strings.Repeat("░", width-full) + " "
}
