package main

import (
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"

	"ticketing.example/internal/printable"
)

// oneLine escapes what would break a message's line or the terminal it goes to:
// the text may hold a value that another user chose.
func oneLine(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			quoted := strconv.QuoteRune(r)
			b.WriteString(quoted[1 : len(quoted)-1])
		}
	}
	return b.String()
}

// writeJSON writes a JSON document, and escapes the characters in it that a terminal could act on.
func writeJSON(out io.Writer, document []byte) error {
	_, err := out.Write(printable.JSON(document))
	return err
}

// table writes a blank line and rows in columns. Cells are shown on one line,
// because other users may have chosen their text.
func table(out io.Writer, fill func(row func(cells ...any))) {
	fmt.Fprintln(out)
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fill(func(cells ...any) {
		for i, cell := range cells {
			if i > 0 {
				fmt.Fprint(w, "\t")
			}
			fmt.Fprint(w, oneLine(fmt.Sprint(cell)))
		}
		fmt.Fprintln(w)
	})
	w.Flush()
}

// isTerminal reports whether out is a character device: a terminal, or one that nobody reads.
func isTerminal(out io.Writer) bool {
	file, ok := out.(*os.File)
	if !ok {
		return false
	}
	info, err := file.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}
