package admission

import (
	"sync"
	"testing"
	"testing/synctest"
)

func TestAFreeSlotGoesToTheHandlerWithTheFewestCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 4
		var slots Slots
		var release func()
		for _, handler := range []string{"price", "order", "order", "order"} {
			release, _ = slots.Take(handler, limit)
		}

		var waiting sync.WaitGroup
		for _, handler := range []string{"order", "price"} {
			waiting.Go(func() {
				if _, ok := slots.Take(handler, limit); ok != (handler == "price") {
					t.Errorf("%s got a slot: %v", handler, ok)
				}
			})
			synctest.Wait()
		}

		release()
		waiting.Wait()
	})
}
