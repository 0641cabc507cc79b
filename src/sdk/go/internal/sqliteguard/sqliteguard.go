// Package sqliteguard stops the statements of a transaction that SQLite has rolled back by itself.
//
// SQLite does that at errors such as a full disk, an interrupt or OR ROLLBACK, and database/sql does not notice. If a
// handler swallowed the error, its later statements would commit one by one, and its retry would repeat them.
// SQLite has no setting against that, and sql.Tx has no hook. So the handler gets the transaction of a small driver,
// which checks the real transaction before it forwards each statement.
package sqliteguard

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"reflect"
	"sync"
)

var (
	errRolledBack = errors.New("xcron: SQLite has rolled this transaction back after an earlier error")
	errEnded      = errors.New("xcron: a handler must not commit or roll back its transaction")
)

// Run calls work with a guarded view of tx. After an error, the caller must roll tx back.
func Run(tx *sql.Tx, work func(*sql.Tx) error) error {
	guard := &conn{tx: tx}
	db := sql.OpenDB(guard)
	defer db.Close()

	view, err := db.Begin()
	if err != nil {
		return err
	}
	defer view.Rollback()

	if err := work(view); err != nil {
		return err
	}

	// Ending the view closes the rows that work has left open, and does not affect tx.
	if view.Rollback() != nil {
		return errEnded
	}
	return guard.check()
}

// conn is the driver, its only connection and that connection's transaction.
type conn struct {
	tx           *sql.Tx
	isRolledBack bool
}

func (c *conn) Driver() driver.Driver                        { return c }
func (c *conn) Open(string) (driver.Conn, error)             { return c, nil }
func (c *conn) Connect(context.Context) (driver.Conn, error) { return c, nil }
func (c *conn) Close() error                                 { return nil }
func (c *conn) Begin() (driver.Tx, error)                    { return c, nil }
func (c *conn) Commit() error                                { return errEnded }
func (c *conn) Rollback() error                              { return nil }

// CheckNamedValue leaves the conversion of arguments to the real driver.
func (c *conn) CheckNamedValue(*driver.NamedValue) error { return nil }

func (c *conn) Prepare(text string) (driver.Stmt, error) {
	return statement{conn: c, text: text}, nil
}

func (c *conn) check() error {
	// BEGIN succeeds only outside a transaction.
	if _, err := c.tx.Exec("BEGIN"); err == nil {
		c.isRolledBack = true
	}

	if c.isRolledBack {
		return errRolledBack
	}
	return nil
}

type statement struct {
	conn *conn
	text string
}

func (statement) Close() error  { return nil }
func (statement) NumInput() int { return -1 }

// Exec and Query are never called, because their variants with a context exist.
func (statement) Exec([]driver.Value) (driver.Result, error) { return nil, errors.ErrUnsupported }
func (statement) Query([]driver.Value) (driver.Rows, error)  { return nil, errors.ErrUnsupported }

func (s statement) ExecContext(ctx context.Context, values []driver.NamedValue) (driver.Result, error) {
	if err := s.conn.check(); err != nil {
		return nil, err
	}
	return s.conn.tx.ExecContext(ctx, s.text, arguments(values)...)
}

func (s statement) QueryContext(ctx context.Context, values []driver.NamedValue) (driver.Rows, error) {
	if err := s.conn.check(); err != nil {
		return nil, err
	}
	source, err := s.conn.tx.QueryContext(ctx, s.text, arguments(values)...)
	if err != nil {
		return nil, err
	}

	types, err := source.ColumnTypes()
	if err != nil {
		source.Close()
		return nil, err
	}
	return rows{source: source, types: types, checkOnce: sync.OnceValue(s.conn.check)}, nil
}

func arguments(values []driver.NamedValue) []any {
	var args []any
	for _, value := range values {
		args = append(args, sql.Named(value.Name, value.Value))
	}
	return args
}

type rows struct {
	source *sql.Rows
	types  []*sql.ColumnType
	// checkOnce runs at the first row, because some drivers execute the statement only then.
	checkOnce func() error
}

func (r rows) Close() error                                { return r.source.Close() }
func (r rows) ColumnTypeScanType(index int) reflect.Type   { return r.types[index].ScanType() }
func (r rows) ColumnTypeDatabaseTypeName(index int) string { return r.types[index].DatabaseTypeName() }

func (r rows) Columns() []string {
	var names []string
	for _, column := range r.types {
		names = append(names, column.Name())
	}
	return names
}

func (r rows) Next(values []driver.Value) error {
	if err := r.checkOnce(); err != nil {
		return err
	}

	if !r.source.Next() {
		if err := r.source.Err(); err != nil {
			return err
		}
		return io.EOF
	}

	targets := make([]any, len(values))
	for index := range values {
		targets[index] = (*any)(&values[index])
	}
	return r.source.Scan(targets...)
}
