//go:build sqlite

// Compiling SQLite takes minutes, so only the full checks have these tests.

package drivers

import (
	"database/sql"
	"testing"

	"gorm.io/driver/sqlite"
	"gorm.io/gorm"

	"conformance/shop"
	"xcron"
	"xcron/xcrongorm"
)

const failAndRollBack = "INSERT OR ROLLBACK INTO xcron_runs (id) VALUES ('incomplete')"

func onSQLite(t *testing.T) *fixture[*sql.Tx] {
	db := open(t, "sqlite3", "SQLITE_URL")
	db.SetMaxOpenConns(1)
	return start(t, db, xcron.NewSQLDriver(db, xcron.SQLite))
}

func TestASwallowedRollbackInSQLiteCommitsNothing(t *testing.T) {
	onSQLite(t).releasesOnce(2, func(tx *sql.Tx) {
		prepared := shop.Must(tx.Prepare(addEffect))
		tx.Exec(failAndRollBack)
		prepared.Exec()
	})
}

func TestASwallowedRollbackInGORMOnSQLiteCommitsNothing(t *testing.T) {
	db := open(t, "sqlite3", "SQLITE_URL")
	orm := shop.Must(gorm.Open(sqlite.New(sqlite.Config{Conn: db})))

	start(t, db, xcrongorm.New(orm)).releasesOnce(2, func(tx *gorm.DB) { tx.Exec(failAndRollBack) })
}

func TestAHarmlessErrorInSQLiteKeepsTheTransaction(t *testing.T) {
	onSQLite(t).releasesOnce(1, func(tx *sql.Tx) { tx.Exec("INSERT INTO xcron_runs (id) VALUES ('incomplete')") })
}

func TestValuesPassThroughTheGuard(t *testing.T) {
	onSQLite(t).releasesOnce(1, func(tx *sql.Tx) {
		var blob []byte
		var null *int
		err := tx.QueryRow("SELECT :blob, NULL", sql.Named("blob", []byte{0, 255})).Scan(&blob, &null)

		if err != nil || string(blob) != "\x00\xff" || null != nil {
			t.Errorf("got %v, %v and the error %v", blob, null, err)
		}
	})
}
