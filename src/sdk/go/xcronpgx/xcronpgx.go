// Package xcronpgx connects an [xcron.App] to PostgreSQL through pgx.
package xcronpgx

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"xcron"
	"xcron/internal/cutoff"
)

// New returns a driver whose transactions are [pgx.Tx]. Give the pool at least five connections.
func New(pool *pgxpool.Pool) xcron.Driver[pgx.Tx] {
	return driver{pool: pool}
}

type driver struct {
	pool *pgxpool.Pool
}

func (driver) Dialect() xcron.Dialect {
	return xcron.PostgreSQL
}

func (d driver) Transact(ctx context.Context, work func(pgx.Tx) error) error {
	return d.pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		lifetime := cutoff.Lifetime(ctx)

		stopWatching := cutoff.Watch(ctx, conn.Conn())
		defer func() {
			if stopWatching() {
				// The pool discards a connection only if pgx knows that it is closed.
				conn.Conn().Close(lifetime)
			}
		}()

		return pgx.BeginFunc(lifetime, conn, work)
	})
}

func (driver) Exec(ctx context.Context, tx pgx.Tx, statement string, args ...any) (int64, error) {
	if tx == nil {
		return 0, xcron.ErrNoTransaction
	}

	tag, err := tx.Exec(ctx, statement, args...)
	return tag.RowsAffected(), err
}

func (driver) Query(ctx context.Context, tx pgx.Tx, statement string, args ...any) (xcron.Rows, error) {
	if tx == nil {
		return nil, xcron.ErrNoTransaction
	}

	result, err := tx.Query(ctx, statement, args...)
	return rows{result}, err
}

type rows struct {
	pgx.Rows
}

func (r rows) Close() error {
	r.Rows.Close()
	return r.Err()
}
