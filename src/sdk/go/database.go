package xcron

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"time"
)

const (
	bookkeepingTimeout = 30 * time.Second
	bookkeepingRetries = 5
	// pageRows is how many rows are handled at a time. Even with the largest definitions, their tasks fit one batch.
	pageRows = 250
)

// database is a [Driver] without its type parameter.
type database struct {
	dialect        Dialect
	logger         *slog.Logger
	driverTransact func(ctx context.Context, work func(tx any) error) error
	exec           func(ctx context.Context, tx any, statement string, args []any) (int64, error)
	query          func(ctx context.Context, tx any, statement string, args []any) (Rows, error)
}

func newDatabase[Tx any](driver Driver[Tx], logger *slog.Logger) *database {
	return &database{
		dialect: driver.Dialect(),
		logger:  logger,
		driverTransact: func(ctx context.Context, work func(any) error) error {
			return driver.Transact(ctx, func(tx Tx) error { return work(tx) })
		},
		exec: func(ctx context.Context, tx any, statement string, args []any) (int64, error) {
			// The assertion fails for a nil interface, which the driver then refuses.
			typed, _ := tx.(Tx)
			return driver.Exec(ctx, typed, statement, args...)
		},
		query: func(ctx context.Context, tx any, statement string, args []any) (Rows, error) {
			typed, _ := tx.(Tx)
			return driver.Query(ctx, typed, statement, args...)
		},
	}
}

func (d *database) join(ctx context.Context, tx any) session {
	return session{ctx: ctx, tx: tx, db: d}
}

// bookkeep runs the SDK's own work in a new transaction, and repeats it after a conflict.
func (d *database) bookkeep(ctx context.Context, work func(session) error) error {
	ctx, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()

	attempt := func(s session) error {
		if d.dialect == PostgreSQL {
			// At SERIALIZABLE, even the reads of this transaction could abort that of a handler.
			if err := s.exec("SET LOCAL transaction_isolation = 'read committed'"); err != nil {
				return err
			}
		}
		return work(s)
	}

	for retries := 0; ; retries++ {
		err := d.transact(ctx, ctx, attempt)
		if !d.dialect.isConflict(err) || retries == bookkeepingRetries {
			return err
		}
		sleep(ctx, rand.N(10*time.Millisecond<<retries))
	}
}

// bookkeepResult is like [database.bookkeep], for work with a result.
func bookkeepResult[T any](ctx context.Context, db *database, work func(session) (T, error)) (T, error) {
	var result T
	err := db.bookkeep(ctx, func(s session) (err error) {
		result, err = work(s)
		return err
	})

	if err != nil {
		var zero T
		return zero, err
	}
	return result, nil
}

// session runs the statements of one call in one transaction. Their placeholders are question marks.
type session struct {
	ctx context.Context
	tx  any
	db  *database
	// watchdog is nil in the caller's transaction, and in SQLite.
	watchdog *watchdog
}

// uncancelled returns a session for cleanup, which must also happen after the call's context has ended.
func (s session) uncancelled() session {
	s.ctx = context.WithoutCancel(s.ctx)
	return s
}

func (s session) bind(statement string) string {
	if s.db.dialect == MySQL {
		return s.withLockWaitHint(statement)
	}
	if s.db.dialect != PostgreSQL {
		return statement
	}

	var numbered strings.Builder
	for index, part := range strings.Split(statement, "?") {
		if index > 0 {
			fmt.Fprintf(&numbered, "$%d", index)
		}
		numbered.WriteString(part)
	}
	return numbered.String()
}

func (s session) exec(statement string, args ...any) error {
	_, err := s.execCounting(statement, args...)
	return err
}

func (s session) execCounting(statement string, args ...any) (count int64, err error) {
	err = s.step(func(ctx context.Context) error {
		count, err = s.db.exec(ctx, s.tx, s.bind(statement), args)
		return err
	})
	return count, err
}

func (s session) eachRow(statement string, args []any, read func(Rows) error) error {
	return s.step(func(ctx context.Context) error {
		rows, err := s.db.query(ctx, s.tx, s.bind(statement), args)
		if err != nil {
			return err
		}
		defer rows.Close()

		for rows.Next() {
			if err := read(rows); err != nil {
				return err
			}
		}
		return rows.Err()
	})
}

// scan reads a statement's only row, or returns [sql.ErrNoRows].
func (s session) scan(statement string, args []any, targets ...any) error {
	hasRow := false
	err := s.eachRow(statement, args, func(rows Rows) error {
		hasRow = true
		return rows.Scan(targets...)
	})

	if err == nil && !hasRow {
		return sql.ErrNoRows
	}
	return err
}
