package xcron

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync/atomic"

	"xcron/internal/cutoff"
	"xcron/internal/sqliteguard"
)

// Dialect is a kind of database.
type Dialect string

// The supported databases. MariaDB counts as MySQL.
const (
	PostgreSQL Dialect = "postgres"
	MySQL      Dialect = "mysql"
	SQLite     Dialect = "sqlite"
)

// Driver connects an [App] to a database library whose transactions have the type Tx.
// Use [NewSQLDriver], or the modules xcronpgx and xcrongorm.
type Driver[Tx any] interface {
	Dialect() Dialect

	// Transact calls work in a new transaction, and commits unless work fails or panics. ctx limits only the wait for a
	// connection. If the database ends the transaction early, the later statements of work must not commit.
	Transact(ctx context.Context, work func(Tx) error) error

	// Exec returns the number of changed rows. It fails with [ErrNoTransaction] if tx is not a transaction.
	Exec(ctx context.Context, tx Tx, statement string, args ...any) (int64, error)

	// Query is like Exec, for a statement that returns rows.
	Query(ctx context.Context, tx Tx, statement string, args ...any) (Rows, error)
}

// Rows is the part of [sql.Rows] that a [Driver] must provide.
type Rows interface {
	Next() bool
	Scan(targets ...any) error
	Err() error
	Close() error
}

// NewSQLDriver returns the driver for database/sql.
//
// The SDK cuts a connection of pgx/stdlib or go-sql-driver/mysql that passes a deadline. With another driver, it logs a
// warning if it cannot, and the connection may then stay taken until the driver's read timeout.
//
// In SQLite, set a busy timeout. A timer's handler there gets a guarded transaction, which stops its statements if
// SQLite rolls back by itself. [sql.Tx.Stmt] fails in that transaction, so use [sql.Tx.Prepare].
func NewSQLDriver(db *sql.DB, dialect Dialect) Driver[*sql.Tx] {
	return sqlDriver{db: db, dialect: dialect, hasAutocommit: new(atomic.Pointer[bool])}
}

type sqlDriver struct {
	db      *sql.DB
	dialect Dialect
	// hasAutocommit is the setting of a MySQL pool's connections, or nil until it has been read.
	hasAutocommit *atomic.Pointer[bool]
}

func (d sqlDriver) Dialect() Dialect {
	return d.dialect
}

func (d sqlDriver) Transact(ctx context.Context, work func(*sql.Tx) error) error {
	conn, err := d.db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()

	var driverConn any
	if err := conn.Raw(func(raw any) error { driverConn = raw; return nil }); err != nil {
		return err
	}
	stopWatching := cutoff.Watch(ctx, driverConn)
	defer func() {
		if stopWatching() {
			discard(conn)
		}
	}()

	// database/sql would roll the transaction back as soon as the caller's context ends.
	ctx = cutoff.Lifetime(ctx)

	switch d.dialect {
	case MySQL:
		return d.withoutAutocommit(ctx, conn, work)
	case SQLite:
		return inTransaction(ctx, conn, func(tx *sql.Tx) error { return sqliteguard.Run(tx, work) })
	default:
		// After an error, PostgreSQL itself refuses the rest of the transaction.
		return inTransaction(ctx, conn, work)
	}
}

func (sqlDriver) Exec(ctx context.Context, tx *sql.Tx, statement string, args ...any) (int64, error) {
	if tx == nil {
		return 0, ErrNoTransaction
	}

	result, err := tx.ExecContext(ctx, statement, args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func (sqlDriver) Query(ctx context.Context, tx *sql.Tx, statement string, args ...any) (Rows, error) {
	if tx == nil {
		return nil, ErrNoTransaction
	}
	return tx.QueryContext(ctx, statement, args...)
}

// discard keeps a connection from returning to the pool.
func discard(conn *sql.Conn) {
	_ = conn.Raw(func(any) error { return driver.ErrBadConn })
}

// inTransaction interrupts the transaction's beginning and end when lifetime ends. That matters for a
// driver whose connection [cutoff.Watch] cannot cut.
func inTransaction(lifetime context.Context, conn *sql.Conn, work func(*sql.Tx) error) error {
	ctx, interrupt := context.WithCancel(context.WithoutCancel(lifetime))
	defer interrupt()

	unlink := context.AfterFunc(lifetime, interrupt)
	tx, err := conn.BeginTx(ctx, nil)
	// During the work, an interruption would make database/sql send a rollback, which can hang.
	unlink()
	if err != nil {
		return err
	}

	defer func() {
		if lifetime.Err() != nil {
			// On a closed connection, the rollback fails at once.
			_ = conn.Raw(func(raw any) error { return raw.(driver.Conn).Close() })
		}
		defer context.AfterFunc(lifetime, interrupt)()
		tx.Rollback()
	}()

	if err := work(tx); err != nil {
		return err
	}
	defer context.AfterFunc(lifetime, interrupt)()
	return tx.Commit()
}

// withoutAutocommit runs a transaction in MySQL, which rolls back by itself at a deadlock. With autocommit, a handler
// that swallowed that error would commit its later statements one by one, and its retry would repeat them.
func (d sqlDriver) withoutAutocommit(ctx context.Context, conn *sql.Conn, work func(*sql.Tx) error) error {
	isOn, err := d.isAutocommitOn(ctx, conn)
	if err != nil {
		return err
	}
	if !isOn {
		return inTransaction(ctx, conn, work)
	}

	if _, err := conn.ExecContext(ctx, "SET autocommit = 0"); err != nil {
		return err
	}

	hasCommitted := false
	defer func() {
		if restoreAutocommit(ctx, conn, hasCommitted) != nil {
			// The application's writes would never commit on this connection.
			discard(conn)
		}
	}()

	err = inTransaction(ctx, conn, work)
	hasCommitted = err == nil
	return err
}

// isAutocommitOn avoids @@autocommit, after which ProxySQL would stop sharing the connection.
func (d sqlDriver) isAutocommitOn(ctx context.Context, conn *sql.Conn) (bool, error) {
	if isOn := d.hasAutocommit.Load(); isOn != nil {
		return *isOn, nil
	}

	var name, value string
	if err := conn.QueryRowContext(ctx, "SHOW SESSION VARIABLES LIKE 'autocommit'").Scan(&name, &value); err != nil {
		return false, err
	}

	isOn := value != "OFF" && value != "0"
	d.hasAutocommit.Store(&isOn)
	return isOn, nil
}

func restoreAutocommit(ctx context.Context, conn *sql.Conn, hasCommitted bool) error {
	// Turning autocommit on commits, so a failed transaction must certainly be over.
	if !hasCommitted {
		if _, err := conn.ExecContext(ctx, "ROLLBACK"); err != nil {
			return err
		}
	}

	_, err := conn.ExecContext(ctx, "SET autocommit = 1")
	return err
}

// errorCode returns PostgreSQL's SQLSTATE, MySQL's error number or SQLite's primary result code, or else "".
func errorCode(err error) string {
	for ; err != nil; err = errors.Unwrap(err) {
		switch coded := err.(type) {
		case interface{ SQLState() string }:
			return coded.SQLState()
		case interface{ Code() int }:
			return fmt.Sprint(coded.Code() & 0xff)
		}

		// go-sql-driver/mysql and mattn/go-sqlite3 export their codes as fields, and this module imports neither.
		value := reflect.Indirect(reflect.ValueOf(err))
		if value.Kind() != reflect.Struct {
			continue
		}
		if number := value.FieldByName("Number"); number.CanUint() {
			return fmt.Sprint(number.Uint())
		}
		if code := value.FieldByName("Code"); code.CanInt() {
			return fmt.Sprint(code.Int())
		}
	}
	return ""
}

// isConflict reports whether another transaction has caused a deadlock, a lock timeout or a serialization failure.
func (d Dialect) isConflict(err error) bool {
	code := errorCode(err)

	switch d {
	case PostgreSQL:
		return code == "40P01" || code == "40001" || d.isLockTimeout(err)
	case MySQL:
		return code == "1213" || code == "1020" || d.isLockTimeout(err)
	default:
		return code == "5"
	}
}

// isLockTimeout reports whether a statement has given up waiting for a row's lock.
func (d Dialect) isLockTimeout(err error) bool {
	code := errorCode(err)

	if d == MySQL {
		return code == "1205" || code == "3572"
	}
	return code == "55P03"
}

// isUnreadable reports whether a table is missing or denied, and the transaction can still go on.
func (d Dialect) isUnreadable(err error) bool {
	switch {
	case err == nil || d == PostgreSQL:
		return false
	case d == MySQL:
		code := errorCode(err)
		return code == "1146" || code == "1142" || code == "1143"
	default:
		// SQLite has no code for a missing table.
		return strings.Contains(err.Error(), "no such table")
	}
}
