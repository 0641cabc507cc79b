-- The table of orders.go. The index keeps the sweep fast, however many orders are finished.
CREATE TABLE orders (id BIGINT PRIMARY KEY, state TEXT NOT NULL, release_at TIMESTAMPTZ NOT NULL);
CREATE INDEX orders_unpaid ON orders (release_at) WHERE state = 'unpaid';
