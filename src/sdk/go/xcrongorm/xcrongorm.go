// Package xcrongorm connects an [xcron.App] to PostgreSQL, MySQL or SQLite through GORM.
package xcrongorm

import (
	"context"
	"database/sql"

	"gorm.io/gorm"

	"xcron"
	"xcron/internal/cutoff"
)

// New returns a driver whose transactions are [gorm.DB] values from Transaction or Begin.
// In a timer's handler, use tx.WithContext(ctx).
func New(db *gorm.DB) xcron.Driver[*gorm.DB] {
	pool, err := db.DB()
	return driver{db: db, pool: xcron.NewSQLDriver(pool, xcron.Dialect(db.Name())), poolErr: err}
}

type driver struct {
	db      *gorm.DB
	pool    xcron.Driver[*sql.Tx]
	poolErr error
}

func (d driver) Dialect() xcron.Dialect {
	return d.pool.Dialect()
}

// Transact uses the driver for database/sql, because GORM's own transactions do not guard against swallowed errors.
func (d driver) Transact(ctx context.Context, work func(*gorm.DB) error) error {
	if d.poolErr != nil {
		return d.poolErr
	}

	return d.pool.Transact(ctx, func(tx *sql.Tx) error {
		// A session with a context has its own Statement, so this does not change the application's value.
		session := d.db.Session(&gorm.Session{NewDB: true, Context: cutoff.Lifetime(ctx)})
		session.Statement.ConnPool = tx
		return work(session)
	})
}

func (driver) Exec(ctx context.Context, tx *gorm.DB, statement string, args ...any) (int64, error) {
	conn, err := connection(tx)
	if err != nil {
		return 0, err
	}

	result, err := conn.ExecContext(ctx, statement, args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func (driver) Query(ctx context.Context, tx *gorm.DB, statement string, args ...any) (xcron.Rows, error) {
	conn, err := connection(tx)
	if err != nil {
		return nil, err
	}
	return conn.QueryContext(ctx, statement, args...)
}

// connection refuses a pool, which has the same type in GORM as a transaction.
func connection(tx *gorm.DB) (gorm.ConnPool, error) {
	if tx == nil {
		return nil, xcron.ErrNoTransaction
	}
	if tx.Error != nil {
		return nil, tx.Error
	}

	// With the option PrepareStmt, a transaction is not a *sql.Tx.
	if _, isTransaction := tx.Statement.ConnPool.(gorm.TxCommitter); !isTransaction {
		return nil, xcron.ErrNoTransaction
	}
	return tx.Statement.ConnPool, nil
}
