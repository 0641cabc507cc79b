package xcron

// A stamp is a random value that the SDKs add to xcron_runs from time to time. A task carries a stamp of its row's
// database, so that a callback to another database is not taken for a cancellation. Stamps sort by their time, and ""
// stands for none. See "The right database" in tests/conformance/protocol.md.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	stampRowPrefix  = "xcron-database-"
	stampRenewAfter = time.Hour
	stampRetention  = 90 * 24 * time.Hour
	// stampCheckedFor ends a day before the retention, to allow for clock skew.
	stampCheckedFor = stampRetention - 24*time.Hour
	// Before stampLockAfter, a stamp may be newer than the caller's snapshot, and MariaDB may then refuse to lock it.
	stampLockAfter = 5 * time.Second
	// A check may need the caller's own connection, so the caller waits only this long for each.
	checkWaitMax = time.Second
	// refreshRetryAfter is how long checkouts go without a refresh after one has failed.
	refreshRetryAfter = time.Minute

	// PostgreSQL must be asked stampsAreReadable before a read, because an error aborts the transaction.
	stampsAreReadable = "COALESCE(has_table_privilege(to_regclass('xcron_runs'), 'SELECT'), false)"
)

var (
	stampForm = regexp.MustCompile(`^s[0-9]{22}$`)

	errStampMissing = errors.New("the timer was scheduled in another database, or in data that this copy lacks. " +
		"Point the application at the right database, and give each shard its own URL. " +
		"If a restore has lost the timer's order, run: xcron task delete --prefix timer- --health retrying")
)

func newStamp(timeMs int64) string {
	return fmt.Sprintf("s%013d%09d", timeMs, rand.N(1_000_000_000))
}

// stampTimeMs returns 0 for anything but a stamp.
func stampTimeMs(stamp string) int64 {
	if !stampForm.MatchString(stamp) {
		return 0
	}

	// Thirteen digits always parse.
	timeMs, _ := strconv.ParseInt(stamp[1:14], 10, 64)
	return timeMs
}

func isYoungerThan(stamp string, age time.Duration) bool {
	return stampTimeMs(stamp) > msFromNow(-age)
}

// greatestStampBetween takes no lock, because checkouts would then wait for each other.
func greatestStampBetween(s session, low, high string) (string, error) {
	const statement = "SELECT MAX(id) FROM xcron_runs WHERE id > '%s%s' AND id < '%[1]s%[3]s'"

	var id sql.NullString
	err := s.scan(fmt.Sprintf(statement, stampRowPrefix, low, high), nil, &id)
	return strings.TrimPrefix(id.String, stampRowPrefix), err
}

func newestStamp(s session) (string, error) {
	return greatestStampBetween(s, "s", "t")
}

func hasStamp(s session, stamp string) (bool, error) {
	rows, err := runsTable.read(s, stampRowPrefix+stamp)
	return len(rows) > 0, err
}

// requireStamp fails unless a callback without a row has reached the data in which its timer was scheduled.
func requireStamp(s session, stamp string) error {
	isChecked := isYoungerThan(stamp, stampCheckedFor)
	if stamp != "" && !stampForm.MatchString(stamp) {
		// A stored task may have a digest even if its database has no table that records it.
		var err error
		if isChecked, err = canReadStamps(s); err != nil {
			return err
		}
	}
	if !isChecked {
		return nil
	}

	if isStored, err := hasStamp(s, stamp); isStored || err != nil {
		return err
	}
	return errStampMissing
}

func canReadStamps(s session) (bool, error) {
	if s.db.dialect == PostgreSQL {
		var areReadable bool
		err := s.scan("SELECT "+stampsAreReadable, nil, &areReadable)
		return areReadable, err
	}

	_, err := newestStamp(s)
	if s.db.dialect.isUnreadable(err) {
		return false, nil
	}
	return err == nil, err
}

// hasOldDigests reports whether the database has any of the hexadecimal digests that stored tasks carry as stamps.
func hasOldDigests(s session) (bool, error) {
	recorded, err := greatestStampBetween(s, "0", "g")
	return recorded != "", err
}

// stamps writes the stamps of the App's database, and chooses one for each new task.
type stamps struct {
	db     *database
	table  table[timerRow]
	logger *slog.Logger

	warnOfFailure  sync.Once
	warnOfMismatch sync.Once

	// missed is a stamp that a locking read did not find. Its gap lock delays other writers, so that read is not repeated.
	missed atomic.Value

	mu sync.Mutex
	// known is the latest stamp that this process has read or written.
	known string
	// shared is the latest refresh that a checkout has started.
	shared *sharedRefresh
}

// sharedRefresh is one refresh, for which all concurrent checkouts wait.
type sharedRefresh struct {
	// waiting ends with the refresh, or when checkouts should go on without it.
	waiting context.Context
	// These fields are guarded by stamps.mu. stamp is empty unless the refresh has succeeded.
	stamp   string
	endedAt time.Time
}

func (r *sharedRefresh) isOutdated() bool {
	return !r.endedAt.IsZero() && (r.stamp != "" || time.Since(r.endedAt) > refreshRetryAfter)
}

func (st *stamps) latest() string {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.known
}

func (st *stamps) remember(stamp string) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.known = stamp
}

// refresh returns the newest stamp, after writing one if that is due. It logs a failure, and then returns "".
func (st *stamps) refresh(ctx context.Context) string {
	stamp, err := bookkeepResult(ctx, st.db, newestStamp)
	isDue := st.latest() == "" || !isYoungerThan(stamp, stampRenewAfter)
	if err == nil && isDue {
		stamp, err = st.writeAfter(ctx, stamp)
	}

	if err != nil {
		st.warnOfFailure.Do(func() {
			st.logger.Warn("xcron: timers could not use the table xcron_runs, which identifies their database", "error", err)
		})
		return ""
	}
	st.remember(stamp)
	return stamp
}

// writeAfter has transactions of its own, because SQLite does not wait for its lock after a read.
func (st *stamps) writeAfter(ctx context.Context, newest string) (string, error) {
	timeMs := max(nowMs(), stampTimeMs(newest)+1)
	stamp := newStamp(timeMs)

	err := st.db.bookkeep(ctx, func(s session) error {
		_, err := runsTable.lock(s, runRow{id: stampRowPrefix + stamp, checkMs: timeMs + stampRetention.Milliseconds()})
		return err
	})
	if err != nil {
		return "", err
	}

	// If this fails, the next stamp removes the expired rows.
	_, _ = bookkeepResult(ctx, st.db, deleteExpiredRuns)
	return stamp, nil
}

// refreshOutside returns "" if the refresh fails or takes too long.
func (st *stamps) refreshOutside() string {
	refresh := st.shareRefresh()
	// In SQLite, the caller holds the lock that the refresh may need.
	if st.db.dialect != SQLite {
		<-refresh.waiting.Done()
	}

	st.mu.Lock()
	defer st.mu.Unlock()
	return refresh.stamp
}

func (st *stamps) shareRefresh() *sharedRefresh {
	st.mu.Lock()
	defer st.mu.Unlock()

	if st.shared != nil && !st.shared.isOutdated() {
		return st.shared
	}

	waiting, endWaiting := context.WithTimeout(context.Background(), checkWaitMax)
	refresh := &sharedRefresh{waiting: waiting}
	st.shared = refresh

	go func() {
		defer endWaiting()
		// Like that of a callback, this context has none of the caller's values, such as a tenant.
		stamp := st.refresh(context.Background())

		st.mu.Lock()
		defer st.mu.Unlock()
		refresh.stamp = stamp
		refresh.endedAt = time.Now()
	}()
	return refresh
}

// choose returns the stamp for the task of a key that the caller's transaction has locked.
// It fails with [ErrWrongDatabase] if callbacks would certainly not find that key.
func (st *stamps) choose(s session, key string) (string, error) {
	known := st.latest()
	if s.db.dialect == MySQL {
		if isStored, err := st.hasWithoutSnapshot(s, known); isStored || err != nil {
			return known, err
		}
	}

	seen, err := newestStamp(s)
	if err != nil || seen >= known && isYoungerThan(known, stampRenewAfter) {
		return seen, err
	}

	own := st.refreshOutside()
	switch {
	case own == "" && seen < known:
		return unwrittenStamp(), nil
	case own == "":
		return seen, nil
	case seen >= own:
		return seen, nil
	}

	if seenNow, err := newestStamp(s); err != nil || seenNow >= own {
		return seenNow, err
	}
	return st.resolveMismatch(s, key, seen, own)
}

// hasWithoutSnapshot looks for a stamp with a locking read. A plain read would open the caller's snapshot, and with
// MariaDB's snapshot isolation the caller's later update of a busy row could then fail.
func (st *stamps) hasWithoutSnapshot(s session, stamp string) (bool, error) {
	if !isYoungerThan(stamp, stampRenewAfter) || isYoungerThan(stamp, stampLockAfter) || st.missed.Load() == stamp {
		return false, nil
	}

	// The stamp has only a letter and digits. A parameter would cost the driver a second round trip.
	statement := "SELECT id FROM xcron_runs WHERE id = '" + stampRowPrefix + stamp + "' LOCK IN SHARE MODE"
	err := s.scan(statement, nil, new(string))
	if err == sql.ErrNoRows {
		st.missed.Store(stamp)
		return false, nil
	}
	return err == nil, err
}

// unwrittenStamp is in no database, so its callback succeeds only where it finds the timer's row.
func unwrittenStamp() string {
	return newStamp(nowMs())
}

// resolveMismatch handles a transaction that does not see the App's stamp own. It may be in another database, have an
// old snapshot, or read from a replica.
func (st *stamps) resolveMismatch(s session, key, seen, own string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), checkWaitMax)
	defer cancel()

	probed := make(chan lockState, 1)
	go func() { probed <- st.probe(ctx, key, seen) }()

	state := lockUnknown
	select {
	case state = <-probed:
	case <-ctx.Done():
	}

	switch {
	case state == lockHeld:
		return own, nil
	case state == lockInOtherData:
		// The application's middleware may choose that database for callbacks too. Only it has this stamp.
		st.remember(seen)
		return seen, nil
	case state == lockFree && st.db.dialect == PostgreSQL:
		// In MySQL a free lock proves nothing, because Galera's nodes do not share their locks.
		// A database may have only digests, and then has no stamp until it is next reconciled.
		wasReached, err := hasOldDigests(s)
		if err != nil {
			return "", err
		}
		if seen != "" || !wasReached {
			return "", ErrWrongDatabase
		}
	}

	st.warnOfMismatch.Do(func() {
		st.logger.Warn("xcron: this transaction may be in another database than the timers' callbacks. " +
			"Give each shard or tenant database its own App, with its own URL")
	})
	return unwrittenStamp(), nil
}
