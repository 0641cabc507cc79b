// Package xcron is the Go SDK of the xcron scheduler.
//
//   - A [Client] creates, reads and deletes tasks.
//   - A [Receiver] is the [net/http.Handler] that xcron calls. It runs callbacks, batches and long jobs.
//   - An [App] is a Receiver with a database. It adds timers that commit with your own transactions.
//
// All three are safe for concurrent use. README.md builds a shop with them.
//
// # Databases
//
//	Library        Driver                                     Transaction
//	database/sql   xcron.NewSQLDriver(db, xcron.PostgreSQL)   *sql.Tx
//	pgx            xcronpgx.New(pool)                         pgx.Tx
//	GORM           xcrongorm.New(db)                          *gorm.DB
//
// Give the pool at least five connections. Timers use up to four, which can be all of pgx's default pool.
// With database/sql, also raise SetMaxIdleConns.
//
// With shards or tenant databases, create an App for each, with its own URL, such as /xcron/eu and /xcron/us.
//
// # Gin
//
// Mount the App outside any middleware that needs a login or reads the body:
//
//	router.POST("/xcron/:name", gin.WrapH(app))
//
// # Coming from River
//
//	In River                        Here
//	JobArgs, AddWorker              TimerArgs, HandleTimer
//	InsertTx with ScheduledAt       ScheduleTx with a key of your choice
//	JobCancelTx with the job's id   CancelTx with that key
//	JobCompleteTx                   Automatic for timers, and MarkDoneTx for other runs
//	Periodic jobs                   Tasks in a file, and Handle
//
// River's workers fetch jobs from the database. xcron calls your application, so it must be able to reach Config.URL.
package xcron
