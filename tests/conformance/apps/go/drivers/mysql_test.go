package drivers

import (
	"database/sql"
	"sync"
	"testing"
	"time"

	"gorm.io/driver/mysql"
	"gorm.io/gorm"

	"conformance/shop"
	"xcron"
	"xcron/xcrongorm"
)

func onMySQL(t *testing.T) *fixture[*sql.Tx] {
	db := open(t, "mysql", "MARIADB_URL")
	return start(t, db, xcron.NewSQLDriver(db, xcron.MySQL))
}

func onGORM(t *testing.T) (*fixture[*gorm.DB], *gorm.DB) {
	db := open(t, "mysql", "MARIADB_URL")
	orm := shop.Must(gorm.Open(mysql.New(mysql.Config{Conn: db}), &gorm.Config{PrepareStmt: true}))
	return start(t, db, xcrongorm.New(orm)), orm
}

// loseDeadlock makes InnoDB roll tx back. It chooses the transaction with the fewest writes as the victim.
func (f *fixture[Tx]) loseDeadlock(tx Tx) {
	const lock = "INSERT INTO xcron_runs VALUES (?, '', 0, 0)"
	rival := shop.Must(f.db.Begin())
	defer rival.Rollback()

	for range 50 {
		shop.Must(rival.Exec(addEffect))
	}
	shop.Must(rival.Exec(lock, "a"))
	shop.Must(f.driver.Exec(f.t.Context(), tx, lock, "b"))

	var waiting sync.WaitGroup
	waiting.Go(func() { rival.Exec(lock, "b") })
	f.driver.Exec(f.t.Context(), tx, lock, "a")
	waiting.Wait()
}

func TestASwallowedDeadlockCommitsNothing(t *testing.T) {
	f := onMySQL(t)
	f.releasesOnce(2, f.loseDeadlock)
}

func TestASwallowedDeadlockInGORMCommitsNothing(t *testing.T) {
	f, _ := onGORM(t)
	f.releasesOnce(2, f.loseDeadlock)
}

func TestAConnectionReturnsToThePoolWithItsSettings(t *testing.T) {
	f := onMySQL(t)
	f.db.SetMaxOpenConns(1)
	shop.Must(f.db.Exec("SET innodb_lock_wait_timeout = 33"))

	f.releasesOnce(2, func(*sql.Tx) { panic("first call") })

	f.expectRows("effects WHERE @@autocommit = 1 AND @@innodb_lock_wait_timeout = 33", 1)
}

func TestANestedTransactionInGORMRollsBackAlone(t *testing.T) {
	f, _ := onGORM(t)

	f.releasesOnce(1, func(tx *gorm.DB) {
		tx.Transaction(func(nested *gorm.DB) error {
			nested.Exec(addEffect)
			return gorm.ErrRecordNotFound
		})
	})
}

func TestGORMNeedsATransaction(t *testing.T) {
	f, orm := onGORM(t)
	schedule := func(tx *gorm.DB) error {
		return f.app.ScheduleTx(t.Context(), tx, "order", release{}, xcron.After(time.Hour))
	}

	expect(t, schedule(orm), xcron.ErrNoTransaction)
	expect(t, orm.Transaction(schedule), nil)
}
