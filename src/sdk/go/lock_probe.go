package xcron

import (
	"context"
	"database/sql"
	"errors"
)

// lockState is what a connection of the SDK's own finds out about a row that another transaction has locked.
type lockState int

const (
	lockUnknown lockState = iota
	lockHeld
	lockFree
	// lockInOtherData means that the connection has reached a database without the other transaction's stamp.
	lockInOtherData
)

// showSeveralWriters returns a row in Galera, and in Group Replication with several primaries.
const showSeveralWriters = "SHOW VARIABLES WHERE (Variable_name = 'wsrep_on' AND Value = 'ON') " +
	"OR (Variable_name = 'group_replication_single_primary_mode' AND Value = 'OFF')"

// errProbed rolls back the transaction of a probe, which may have inserted a row.
var errProbed = errors.New("the probe has its result")

// probe tests the lock on a row of the timers' table. stamp is one of the row's database, or "". Not for SQLite.
func (st *stamps) probe(ctx context.Context, id, stamp string) lockState {
	var state lockState
	err := st.db.bookkeep(ctx, func(s session) (err error) {
		if state, err = st.probeIn(s, id, stamp); err != nil {
			return err
		}
		return errProbed
	})

	if !errors.Is(err, errProbed) {
		return lockUnknown
	}
	return state
}

func (st *stamps) probeIn(s session, id, stamp string) (lockState, error) {
	if stamp != "" {
		if isStored, err := hasStamp(s, stamp); err != nil || !isStored {
			return lockInOtherData, err
		}
	}

	var err error
	if s.db.dialect == MySQL {
		_, err = st.table.lockAtOnce(s, id)
	} else if err = s.exec("SET LOCAL lock_timeout = '50ms'"); err == nil {
		_, err = st.table.lock(s, timerRow{id: id})
	}

	if s.db.dialect.isLockTimeout(err) {
		return lockHeld, nil
	}
	if err != nil || s.db.dialect != MySQL {
		return lockFree, err
	}

	// With several writers, the probe may have reached one that does not see the lock.
	if err := s.scan(showSeveralWriters, nil, new(string), new(string)); err != sql.ErrNoRows {
		return lockUnknown, err
	}
	return lockFree, nil
}
