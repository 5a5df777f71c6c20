package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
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

// unquoteBackslashes turns a label of the admin API into what oneLine prints, so that a copied key is the key.
func unquoteBackslashes(label string) string { return strings.ReplaceAll(label, `\\`, `\`) }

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

// userCell is the cell of a tableWithUsers that names a user of ACCESS_FILE, or the head of its column.
type userCell string

// tableWithUsers is table, but leaves out the column of users if no row has one. That column goes
// before any client's name, which could imitate further columns.
func tableWithUsers(out io.Writer, fill func(row func(cells ...any))) {
	var rows [][]any
	fill(func(cells ...any) { rows = append(rows, cells) })
	column := slices.Index(rows[0], any(userCell("USER")))
	known := slices.ContainsFunc(rows[1:], func(cells []any) bool { return cells[column] != userCell("") })
	table(out, func(row func(cells ...any)) {
		for _, cells := range rows {
			if cells[column] = cmp.Or(cells[column].(userCell), "-"); !known {
				cells = slices.Delete(cells, column, column+1)
			}
			row(cells...)
		}
	})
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
