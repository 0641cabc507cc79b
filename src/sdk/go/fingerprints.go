package xcron

import (
	"context"
	"errors"
	"strings"
	"time"
)

const (
	recordPrefix = "xcron-database-"
	// neverMs is the end of the year 9999, so that the store never deletes a record.
	neverMs = 253_402_300_799_000
	// A comparison may need the caller's own connection or SQLite's write lock, so the caller waits only this long.
	comparisonWaitMax = time.Second
	// uncheckedFor is how long timers are accepted without a check after a comparison has failed.
	uncheckedFor = time.Minute
	// mismatchFor is how long a mismatch is remembered. A failover can end it.
	mismatchFor = 5 * time.Second
)

// comparison says whether a fingerprint differs from that of the App's own connections.
type comparison struct {
	isMismatch bool
	expiresMs  int64
}

// fingerprints identifies the database of a timer's row, so that a callback to another one is not taken for a
// cancellation.
type fingerprints struct {
	db    *database
	table string
	// systemIdentifiers has PostgreSQL's identifiers by the server's start time, because reading one opens a file.
	systemIdentifiers cache[string]
	comparisons       cache[comparison]
}

func (f *fingerprints) of(s session) (string, error) {
	values, err := f.identify(s)
	return digest(strings.Join(append(values, f.table), "\n")), err
}

func (f *fingerprints) identify(s session) ([]string, error) {
	switch f.db.dialect {
	case MySQL:
		var host, port, name string
		err := s.scan("SELECT @@hostname, @@port, DATABASE()", nil, &host, &port, &name)
		return []string{host, port, name}, err
	case SQLite:
		var file string
		err := s.scan("SELECT file FROM pragma_database_list WHERE name = 'main'", nil, &file)
		return []string{file}, err
	default:
		return f.identifyPostgreSQL(s)
	}
}

// identifyPostgreSQL first asks what it may read, because an error would abort the application's transaction.
func (f *fingerprints) identifyPostgreSQL(s session) ([]string, error) {
	const statement = `SELECT current_database(),
		COALESCE((SELECT nspname FROM pg_namespace n JOIN pg_class c ON relnamespace = n.oid WHERE c.oid = to_regclass(?)), ''),
		COALESCE(has_function_privilege(to_regprocedure('pg_control_system()'), 'EXECUTE'), false),
		pg_postmaster_start_time()::text`

	var name, schema, startedAt string
	var mayReadIdentifier bool
	err := s.scan(statement, []any{f.table}, &name, &schema, &mayReadIdentifier, &startedAt)
	if err != nil || !mayReadIdentifier {
		return []string{"", name, schema}, err
	}

	identifier := f.systemIdentifiers.get(startedAt)
	if identifier == "" {
		err = s.scan("SELECT system_identifier::text FROM pg_control_system()", nil, &identifier)
		f.systemIdentifiers.put(startedAt, identifier)
	}
	return []string{identifier, name, schema}, err
}

// record returns the current fingerprint, and stores it with the data, where a failover or a restore keeps it.
func (f *fingerprints) record(ctx context.Context) (string, error) {
	fingerprint, err := bookkeepResult(ctx, f.db, f.of)
	if err != nil {
		return "", err
	}
	f.comparisons.put(fingerprint, comparison{expiresMs: neverMs})

	err = f.db.bookkeep(ctx, func(s session) error { return requireRecorded(s, fingerprint) })
	if !errors.Is(err, ErrWrongDatabase) {
		return fingerprint, err
	}

	// The write gets its own transaction, because SQLite does not wait for its lock after a read.
	return fingerprint, f.db.bookkeep(ctx, func(s session) error {
		_, err := runsTable.lock(s, runRow{id: recordPrefix + fingerprint, checkMs: neverMs})
		return err
	})
}

// requireRecorded fails unless the session's data has been seen under the fingerprint.
func requireRecorded(s session, fingerprint string) error {
	records, err := runsTable.read(s, recordPrefix+fingerprint)
	if err == nil && len(records) == 0 {
		return ErrWrongDatabase
	}
	return err
}

// requireReachable returns the fingerprint of a caller's transaction, and fails if callbacks will not reach its database.
func (f *fingerprints) requireReachable(s session) (string, error) {
	fingerprint, err := f.of(s)
	if err != nil {
		return "", err
	}

	known := f.comparisons.get(fingerprint)
	if known.expiresMs < nowMs() {
		known = f.compare(fingerprint)
		f.comparisons.put(fingerprint, known)
	}

	if known.isMismatch {
		return fingerprint, requireRecorded(s, fingerprint)
	}
	return fingerprint, nil
}

func (f *fingerprints) compare(fingerprint string) comparison {
	// Like that of a callback, this context has none of the caller's values, such as a tenant.
	ctx, cancel := context.WithTimeout(context.Background(), comparisonWaitMax)
	defer cancel()

	// SQLite waits for its lock regardless of the context.
	result := make(chan string, 1)
	go func() {
		if own, err := bookkeepResult(ctx, f.db, f.of); err == nil {
			result <- own
		}
	}()

	select {
	case own := <-result:
		if own != fingerprint {
			return comparison{isMismatch: true, expiresMs: msFromNow(mismatchFor)}
		}
		return comparison{expiresMs: neverMs}
	case <-ctx.Done():
		return comparison{expiresMs: msFromNow(uncheckedFor)}
	}
}
