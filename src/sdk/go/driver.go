package xcron

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"reflect"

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
// In SQLite, set a busy timeout. A timer's handler there gets a guarded transaction, which stops its statements if
// SQLite rolls back by itself. [sql.Tx.Stmt] fails in that transaction, so use [sql.Tx.Prepare].
func NewSQLDriver(db *sql.DB, dialect Dialect) Driver[*sql.Tx] {
	return sqlDriver{db: db, dialect: dialect}
}

type sqlDriver struct {
	db      *sql.DB
	dialect Dialect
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

	// database/sql would roll the transaction back as soon as its context ends.
	ctx = context.WithoutCancel(ctx)

	switch d.dialect {
	case MySQL:
		return withoutAutocommit(ctx, conn, work)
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

func inTransaction(ctx context.Context, conn *sql.Conn, work func(*sql.Tx) error) error {
	tx, err := conn.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()

	if err := work(tx); err != nil {
		return err
	}
	return tx.Commit()
}

// withoutAutocommit runs a transaction in MySQL, which rolls back by itself at a deadlock. With autocommit, a handler
// that swallowed that error would commit its later statements one by one, and its retry would repeat them.
func withoutAutocommit(ctx context.Context, conn *sql.Conn, work func(*sql.Tx) error) error {
	if _, err := conn.ExecContext(ctx, "SET @xcron_autocommit = @@autocommit, autocommit = 0"); err != nil {
		return err
	}

	hasCommitted := false
	defer func() {
		if restoreAutocommit(ctx, conn, hasCommitted) != nil {
			// This error makes the pool discard the connection, on which the application's writes would never commit.
			_ = conn.Raw(func(any) error { return driver.ErrBadConn })
		}
	}()

	err := inTransaction(ctx, conn, work)
	hasCommitted = err == nil
	return err
}

func restoreAutocommit(ctx context.Context, conn *sql.Conn, hasCommitted bool) error {
	// Turning autocommit on commits, so a failed transaction must certainly be over.
	if !hasCommitted {
		if _, err := conn.ExecContext(ctx, "ROLLBACK"); err != nil {
			return err
		}
	}

	_, err := conn.ExecContext(ctx, "SET autocommit = @xcron_autocommit")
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
		return code == "40P01" || code == "55P03" || code == "40001"
	case MySQL:
		return code == "1213" || code == "1205" || code == "1020"
	default:
		return code == "5"
	}
}
