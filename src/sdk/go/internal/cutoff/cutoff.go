// Package cutoff tells a driver that the SDK has given up a transaction, whose connection must then be discarded.
//
// The signal travels as a value, because the context of Driver.Transact limits only the wait for a connection.
package cutoff

import "context"

type key struct{}

// With returns a context for Driver.Transact, whose transaction is cut off when lifetime ends.
func With(ctx, lifetime context.Context) context.Context {
	return context.WithValue(ctx, key{}, lifetime)
}

// Lifetime returns the context that was given to [With]. For any other caller, it has the values of ctx and never ends.
func Lifetime(ctx context.Context) context.Context {
	if lifetime, ok := ctx.Value(key{}).(context.Context); ok {
		return lifetime
	}
	return context.WithoutCancel(ctx)
}
