//go:build linux

package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"

	"ticketing.example/internal/setting"
)

// benchOutputFlags choose the files that a bench command writes.
type benchOutputFlags struct {
	JSON   setting.Text `name:"json" range:"a file, or - for stdout" placeholder:"FILE" help:"Write the result as JSON. With -, the table goes to stderr."`
	Report setting.Text `range:"a file, or - for stdout" placeholder:"FILE" help:"Write an HTML report with plots."`
}

// benchResult is the result of bench run or bench failover.
type benchResult interface {
	Write(io.Writer) error
	WriteReport(io.Writer) error
	WriteTable(io.Writer) error
}

// benchOutputs are the destinations of a result. Files are opened before the run, so that an unwritable path
// fails at once and not after an hour.
type benchOutputs struct {
	files    []benchFile
	onStdout resultFormat // takes the place of the table, which then goes to stderr; may be nil
}

type resultFormat func(benchResult, io.Writer) error

type benchFile struct {
	*os.File
	format resultFormat
}

func (c *benchOutputFlags) outputs(p *process) (*benchOutputs, error) {
	o := &benchOutputs{}
	err := o.add(p, "--json", c.JSON, benchResult.Write)
	if err == nil {
		err = o.add(p, "--report", c.Report, benchResult.WriteReport)
	}
	if err != nil {
		o.close()
		return nil, err
	}
	return o, nil
}

func (o *benchOutputs) add(p *process, flag string, path setting.Text, format resultFormat) error {
	if !path.Given {
		return nil
	}
	if path.Value == "-" || isRedirectedTo(p.stdout, path.Value) {
		if o.onStdout != nil {
			return setting.Refuse(flag, path.Value, "must be a file, because --json writes to stdout")
		}
		o.onStdout = format
		return nil
	}
	file, err := os.OpenFile(path.Value, os.O_WRONLY|os.O_CREATE, 0o644)
	if cause, ok := errors.AsType[*os.PathError](err); ok {
		err = cause.Err
	}
	if err != nil {
		return setting.Refuse(flag, path.Value, err.Error()+"; must be a file that can be written")
	}
	o.files = append(o.files, benchFile{file, format})
	return nil
}

// isRedirectedTo reports whether out is the regular file at path, as in --json=/dev/stdout >>results.
func isRedirectedTo(out io.Writer, path string) bool {
	file, ok := out.(*os.File)
	if !ok {
		return false
	}
	open, err := file.Stat()
	if err != nil || !open.Mode().IsRegular() {
		return false
	}
	named, err := os.Stat(path)
	return err == nil && os.SameFile(open, named)
}

// write tries every destination. Ctrl-C also ends a reader of stdout, such as tee, and that must not cost the files.
func (o *benchOutputs) write(p *process, result benchResult) error {
	var errs []error
	table := p.stdout
	if o.onStdout != nil {
		table = p.stderr
		errs = append(errs, o.onStdout(result, p.stdout))
	}
	errs = append(errs, result.WriteTable(table))
	for _, f := range o.files {
		errs = append(errs, f.write(result))
	}
	return cmp.Or(errs...)
}

func (f benchFile) write(result benchResult) error {
	_ = f.Truncate(0) // fails harmlessly on a pipe or device
	if err := f.format(result, f); err != nil {
		return fmt.Errorf("writing %q: %w", f.Name(), err)
	}
	return f.Close()
}

func (o *benchOutputs) close() {
	for _, f := range o.files {
		f.Close()
	}
}
