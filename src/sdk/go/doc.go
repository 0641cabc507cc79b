// Package xcron is the Go SDK of the xcron scheduler.
//
//   - A [Client] creates, reads and deletes tasks.
//   - A [Receiver] is the [net/http.Handler] that xcron calls. It runs callbacks, batches and long jobs.
//   - An [App] is a Receiver with a database. It adds timers that commit with your own transactions.
//
// All three are safe for concurrent use. README.md builds a shop with them.
package xcron
