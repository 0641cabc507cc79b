package xcron

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"time"
)

var tableName = regexp.MustCompile(`^[a-z_][a-z0-9_]{0,49}$`)

// Config configures a [Receiver] or an [App]. A Receiver uses only the first four fields.
type Config struct {
	// Secret is the output of `xcron secret URL`. During a rotation, it has several secrets separated by white space.
	// Required.
	Secret string
	// Logger gets the SDK's messages, and the lines of [Run.Log]. Default: [slog.Default].
	Logger *slog.Logger
	// MaxJobs is how many long jobs this process runs at once. xcron retries further ones. Default: 100.
	MaxJobs int
	// BatchConcurrency is how many runs of one batch are handled at once. By default, all batches together get about
	// as many as single callbacks would: 4,096 in a Receiver, and 256 in an App. Set 1 to handle a batch in order.
	BatchConcurrency int

	// URL is where xcron reaches the App, such as "https://shop.example/xcron". Required for timers.
	URL string
	// SignWith names a secret that signs the timers, in place of the secret of URL.
	SignWith string
	// Concurrency is how many timers run at once in all processes together. Default: as many as they can take.
	Concurrency int
	// ProcessConcurrency is how many timers run at once in this process. Default: the limit of all processes, or else 3.
	// Keep it at least two below the size of the connection pool.
	ProcessConcurrency int
	// ScheduleTimeout is how long [App.ScheduleTx] waits for each node. Default: 500 milliseconds.
	ScheduleTimeout time.Duration
	// ReconcileEvery is the interval of [App.Reconcile]. Default: 30 seconds.
	ReconcileEvery time.Duration
	// TimersTable must differ between applications that share a database. Default: "xcron_timers".
	TimersTable string
	// Lease is how long a run stays reserved for a process that has died. Default: 15 seconds.
	Lease time.Duration
}

// resolve fills in the defaults, and checks the result.
func (c *Config) resolve() error {
	c.Logger = cmp.Or(c.Logger, slog.Default())
	c.MaxJobs = cmp.Or(c.MaxJobs, 100)
	c.ScheduleTimeout = cmp.Or(c.ScheduleTimeout, 500*time.Millisecond)
	c.ReconcileEvery = cmp.Or(c.ReconcileEvery, 30*time.Second)
	c.TimersTable = cmp.Or(c.TimersTable, "xcron_timers")
	c.Lease = cmp.Or(c.Lease, 15*time.Second)

	switch {
	case min(c.MaxJobs, c.BatchConcurrency, c.Concurrency, c.ProcessConcurrency) < 0:
		return errors.New("xcron: Config.MaxJobs and the limits on concurrency must not be negative")
	case c.ScheduleTimeout < time.Millisecond:
		return errors.New("xcron: Config.ScheduleTimeout must be at least a millisecond")
	case min(c.ReconcileEvery, c.Lease) < time.Second:
		return errors.New("xcron: Config.ReconcileEvery and Config.Lease must be at least a second")
	case !tableName.MatchString(c.TimersTable):
		return errors.New("xcron: Config.TimersTable has up to 50 lower-case letters, digits and underscores")
	case c.URL == "" && c.SignWith != "":
		return errNoTimers
	case c.URL == "":
		return nil
	}

	base, err := parseBaseURL(c.URL)
	if err != nil {
		return fmt.Errorf("xcron: Config.URL %w", err)
	}
	c.URL = base
	return nil
}
