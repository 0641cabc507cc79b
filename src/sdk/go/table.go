package xcron

import (
	"fmt"
	"strings"
)

// createLock is the advisory lock that every SDK takes to create a table in PostgreSQL.
const createLock = 517097549678

// table has the statements for one of the SDK's tables, whose rows have the type R.
// The first column is the key id. The last is check_ms: when background work should next look at the row.
type table[R any] struct {
	name string
	// definitions are those of the columns after id.
	definitions []string
	// fields returns pointers to a row's values, in the order of the columns.
	fields func(*R) []any
}

func (t table[R]) columns() []string {
	names := []string{"id"}
	for _, definition := range t.definitions {
		name, _, _ := strings.Cut(definition, " ")
		names = append(names, name)
	}
	return names
}

func (t table[R]) columnList() string {
	return strings.Join(t.columns(), ", ")
}

func placeholders(count int) string {
	return strings.TrimSuffix(strings.Repeat("?, ", count), ", ")
}

func (t table[R]) schema(dialect Dialect) []string {
	columns := strings.Join(t.definitions, " NOT NULL, ") + " NOT NULL"
	create := fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s (id VARCHAR(255) PRIMARY KEY, %s", t.name, columns)

	if dialect == MySQL {
		return []string{fmt.Sprintf("%s, INDEX %s_check (check_ms)) ENGINE = InnoDB COLLATE = utf8mb4_bin", create, t.name)}
	}
	return []string{create + ")", fmt.Sprintf("CREATE INDEX IF NOT EXISTS %s_check ON %[1]s (check_ms)", t.name)}
}

func (t table[R]) exists(s session) (bool, error) {
	source := map[Dialect]string{
		PostgreSQL: "pg_class WHERE pg_table_is_visible(oid) AND relname",
		MySQL:      "information_schema.tables WHERE table_schema = DATABASE() AND table_name",
		SQLite:     "sqlite_master WHERE name",
	}[s.db.dialect]

	var count int
	err := s.scan("SELECT COUNT(*) FROM "+source+" = ?", []any{t.name}, &count)
	return count > 0, err
}

func (t table[R]) create(s session) error {
	if s.db.dialect == PostgreSQL {
		if err := s.exec("SELECT pg_advisory_xact_lock(?)", int64(createLock)); err != nil {
			return err
		}
	}

	// Even with IF NOT EXISTS, CREATE INDEX waits for all current writers and blocks new ones.
	if exists, err := t.exists(s); exists || err != nil {
		return err
	}
	for _, statement := range t.schema(s.db.dialect) {
		if err := s.exec(statement); err != nil {
			return err
		}
	}
	return nil
}

// explain adds the remedy to the error for a missing table.
func (t table[R]) explain(s session, err error) error {
	if err == nil {
		return nil
	}

	code := errorCode(err)
	isMissing := code == "42P01" || code == "1146"
	if s.db.dialect == SQLite {
		// SQLite has no code for a missing table.
		exists, lookupErr := t.exists(s)
		isMissing = lookupErr == nil && !exists
	}
	if !isMissing {
		return err
	}

	schema := strings.Join(t.schema(s.db.dialect), ";\n")
	return fmt.Errorf("xcron: the table %s is missing (%w). Call App.CreateTables, or run:\n%s;", t.name, err, schema)
}

// where returns the rows that the rest of a SELECT statement chooses.
func (t table[R]) where(s session, condition string, args ...any) ([]R, error) {
	var found []R
	statement := fmt.Sprintf("SELECT %s FROM %s WHERE %s", t.columnList(), t.name, condition)

	err := s.eachRow(statement, args, func(rows Rows) error {
		var row R
		err := rows.Scan(t.fields(&row)...)
		found = append(found, row)
		return err
	})
	return found, t.explain(s, err)
}

func (t table[R]) insert() string {
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES (%s)", t.name, t.columnList(), placeholders(1+len(t.definitions)))
}

func (t table[R]) upsertReturning() string {
	return fmt.Sprintf("%s ON CONFLICT (id) DO UPDATE SET check_ms = %s.check_ms RETURNING %s", t.insert(), t.name, t.columnList())
}

// lock locks and returns the stored row with the same id, and inserts the given row if there is none.
// It waits for any other transaction that is writing this id.
func (t table[R]) lock(s session, row R) (R, error) {
	values := t.fields(&row)

	var stored R
	if s.db.dialect != MySQL {
		err := s.scan(t.upsertReturning(), values, t.fields(&stored)...)
		return stored, t.explain(s, err)
	}

	if err := s.exec(t.insert()+" ON DUPLICATE KEY UPDATE check_ms = check_ms", values...); err != nil {
		return stored, t.explain(s, err)
	}
	// FOR UPDATE reads the latest row. A plain SELECT would read the transaction's snapshot, which may be outdated.
	latest := fmt.Sprintf("SELECT %s FROM %s WHERE id = ? FOR UPDATE", t.columnList(), t.name)
	err := s.scan(latest, values[:1], t.fields(&stored)...)
	return stored, err
}

// lockAtOnce fails in MySQL if another transaction has locked the row, or has inserted it and not yet committed.
func (t table[R]) lockAtOnce(s session, id string) ([]R, error) {
	return t.where(s, "id = ? FOR UPDATE NOWAIT", id)
}

func (t table[R]) read(s session, ids ...any) ([]R, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	return t.where(s, "id IN ("+placeholders(len(ids))+")", ids...)
}

// tryLock locks and returns the rows with these ids, and skips those that another transaction has locked.
func (t table[R]) tryLock(s session, ids ...any) ([]R, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	if s.db.dialect != SQLite {
		return t.where(s, "id IN ("+placeholders(len(ids))+") FOR UPDATE SKIP LOCKED", ids...)
	}

	// This delete matches nothing, but takes SQLite's only write lock.
	if err := t.delete(s, ""); err != nil {
		return nil, err
	}
	return t.read(s, ids...)
}

// due returns a page of the rows whose check is due before the given time.
func (t table[R]) due(s session, beforeMs int64) ([]R, error) {
	return t.where(s, fmt.Sprintf("check_ms < ? ORDER BY check_ms LIMIT %d", pageRows), beforeMs)
}

func (t table[R]) update(s session, rows ...R) error {
	assignments := strings.Join(t.columns()[1:], " = ?, ") + " = ?"
	statement := fmt.Sprintf("UPDATE %s SET %s WHERE id = ?", t.name, assignments)

	for _, row := range rows {
		values := t.fields(&row)
		if err := s.exec(statement, append(values[1:], values[0])...); err != nil {
			return err
		}
	}
	return nil
}

// setChecks sets check_ms of many rows, given by their ids, in one statement.
func (t table[R]) setChecks(s session, checks map[string]int64) error {
	if len(checks) == 0 {
		return nil
	}

	var pairs, ids []any
	for id, checkMs := range checks {
		pairs = append(pairs, id, checkMs)
		ids = append(ids, id)
	}

	target := t.name
	if s.db.dialect == MySQL {
		// MySQL may otherwise scan a small table, and wait for the locks of unrelated rows.
		target += " FORCE INDEX (PRIMARY)"
	}
	// ELSE tells PostgreSQL the type of the parameters.
	cases := "CASE id " + strings.Repeat("WHEN ? THEN ? ", len(ids)) + "ELSE check_ms END"
	statement := fmt.Sprintf("UPDATE %s SET check_ms = %s WHERE id IN (%s)", target, cases, placeholders(len(ids)))
	return s.exec(statement, append(pairs, ids...)...)
}

func (t table[R]) delete(s session, id string) error {
	return s.exec("DELETE FROM "+t.name+" WHERE id = ?", id)
}

// check fails unless the table can be read.
func (t table[R]) check(s session) error {
	_, err := t.read(s, "")
	return err
}
