package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"text/tabwriter"

	"golang.org/x/term"

	"ticketing.example/internal/base/printable"
)

// oneLine escapes newlines and other unprintable characters. The text may contain a value that another user
// chose, which must not forge a line or control the terminal.
func oneLine(text string) string { return printable.Line(text) }

// unquoteBackslashes undoes the doubling of backslashes in a key label from the admin API, so that a key can
// be copied from the output.
func unquoteBackslashes(label string) string { return strings.ReplaceAll(label, `\\`, `\`) }

// writeJSON writes a JSON document, and escapes the characters in it that a terminal could act on.
func writeJSON(out io.Writer, document []byte) error {
	_, err := out.Write(printable.JSON(document))
	return err
}

// table writes a blank line, and then the rows that fill adds, in aligned columns. Cells are escaped with
// oneLine, because other users may have chosen their text.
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

// userCell marks the user column of a tableWithUsers. It holds a user of ACCESS_FILE, or the heading "USER".
type userCell string

// tableWithUsers is like table, but omits the user column if it is empty in all rows. Put that column before
// any client's name, which could imitate further columns.
func tableWithUsers(out io.Writer, fill func(row func(cells ...any))) {
	var rows [][]any
	fill(func(cells ...any) { rows = append(rows, cells) })
	column := slices.Index(rows[0], any(userCell("USER")))
	known := slices.ContainsFunc(rows[1:], func(cells []any) bool { return cells[column] != userCell("") })
	table(out, func(row func(cells ...any)) {
		for _, cells := range rows {
			cells[column] = cmp.Or(cells[column].(userCell), "-")
			if !known {
				cells = slices.Delete(cells, column, column+1)
			}
			row(cells...)
		}
	})
}

func isTerminal(out io.Writer) bool {
	file, ok := out.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}
