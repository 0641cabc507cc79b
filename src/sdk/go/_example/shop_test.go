package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"xcron"
	"xcron/xcrontest"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func startShop(t *testing.T, node *xcrontest.Node) (shop *Shop, url string) {
	pool := must(pgxpool.New(t.Context(), os.Getenv("TEST_DATABASE_URL")))
	t.Cleanup(pool.Close)
	mux := http.NewServeMux()
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)

	// The long timeout keeps a busy machine from looking like an outage.
	config := xcron.Config{URL: server.URL + "/xcron", Secret: node.Secret(server.URL), ScheduleTimeout: time.Minute}
	shop = must(OpenShop(t.Context(), pool, node.Client, config))
	t.Cleanup(func() { shop.app.Stop(t.Context()) })

	mux.Handle("/", shop.routes())
	return shop, server.URL
}

func TestAnOrderCanBePaidFor30Minutes(t *testing.T) {
	node := xcrontest.Start(t)
	shop, _ := startShop(t, node)

	for delay, want := range map[time.Duration]string{29 * time.Minute: "paid", 31 * time.Minute: "released"} {
		order := must(shop.Place(t.Context()))
		node.Advance(delay)

		if state := must(shop.Pay(t.Context(), order)); state != want {
			t.Errorf("after %v, the order is %s", delay, state)
		}
	}
}

func TestClearingRunsEachNight(t *testing.T) {
	node := xcrontest.Start(t)
	_, url := startShop(t, node)
	node.Apply("xcron.yaml", "APP_URL="+url)

	node.Advance(25 * time.Hour)

	if outcome := must(node.Client.GetTask(t.Context(), "clearing")).Outcomes[0]; outcome.Verdict != "delivered" {
		t.Errorf("the clearing ended with %+v", outcome)
	}
}
