// Package cutoff tells a driver that the SDK has given up a transaction, and cuts that transaction's connection.
//
// The signal travels as a value, because the context of Driver.Transact limits only the wait for a connection.
package cutoff

import (
	"context"
	"log/slog"
)

type key struct{}

type signal struct {
	lifetime context.Context
	logger   *slog.Logger
}

// With returns a context for Driver.Transact, whose transaction is cut off when lifetime ends.
func With(ctx, lifetime context.Context, logger *slog.Logger) context.Context {
	return context.WithValue(ctx, key{}, signal{lifetime: lifetime, logger: logger})
}

// Lifetime returns the context that was given to [With]. For any other caller, it has the values of ctx and never ends.
func Lifetime(ctx context.Context) context.Context {
	if given, ok := ctx.Value(key{}).(signal); ok {
		return given.lifetime
	}
	return context.WithoutCancel(ctx)
}

// Watch cuts a driver's connection when the [Lifetime] of ctx ends. That ends any step, whatever its context.
// Call stop before the connection returns to its pool, and discard the connection if stop returns true.
func Watch(ctx context.Context, conn any) (stop func() (isCut bool)) {
	given, ok := ctx.Value(key{}).(signal)
	if !ok {
		return func() bool { return false }
	}

	done := make(chan struct{})
	unlink := context.AfterFunc(given.lifetime, func() {
		defer close(done)

		if err := cut(conn); err != nil {
			given.logger.Warn("xcron: a database connection that passed its deadline was not cut cleanly", "error", err)
		}
	})

	return func() bool {
		if unlink() {
			return false
		}
		<-done
		return true
	}
}
