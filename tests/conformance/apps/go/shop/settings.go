package shop

import (
	"cmp"
	"fmt"
	"net/url"
	"os"
	"strconv"
	"strings"

	"xcron"
)

// Must panics after an error.
func Must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func number(variable, fallback string) int {
	return Must(strconv.Atoi(cmp.Or(os.Getenv(variable), fallback)))
}

// PoolSize is the number of database connections.
func PoolSize() int {
	return number("POOL_SIZE", "30")
}

// Database returns the kind of the application's database, and its data source.
func Database() (xcron.Dialect, string) {
	databaseURL := os.Getenv("DATABASE_URL")
	scheme, _, _ := strings.Cut(databaseURL, ":")

	dialects := map[string]xcron.Dialect{"postgresql": xcron.PostgreSQL, "mysql": xcron.MySQL, "sqlite": xcron.SQLite}
	return dialects[scheme], DataSource(databaseURL)
}

// DataSource converts the suite's URL of a database into the form of its Go driver.
func DataSource(databaseURL string) string {
	parsed := Must(url.Parse(databaseURL))

	switch parsed.Scheme {
	case "mysql":
		return fmt.Sprintf("%s@tcp(%s)%s", parsed.User, parsed.Host, parsed.Path)
	case "sqlite":
		return strings.TrimPrefix(parsed.Path, "/") + "?_busy_timeout=30000"
	default:
		return databaseURL
	}
}
