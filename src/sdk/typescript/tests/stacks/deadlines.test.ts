// Every adapter gives up on a connection that has fallen silent, and discards it if its library allows that.
import { describe, test } from "vitest";
import { MYSQL_ADAPTERS, POSTGRES_ADAPTERS } from "./adapters.js";
import { expectRecovery, STEPS } from "./failover.js";
import { sharedMariaDb } from "./mariadb.js";
import { sharedPostgres } from "./postgres.js";
import { sharedNode } from "./support.js";

const CAN_DISCARD = ["pg", "mysql2", "Knex", "TypeORM"];
const node = sharedNode();

describe.each([
  { kind: "PostgreSQL", share: sharedPostgres, host: "127.0.0.78", adapters: POSTGRES_ADAPTERS },
  { kind: "MariaDB", share: sharedMariaDb, host: "127.0.0.79", adapters: MYSQL_ADAPTERS },
])("$kind", ({ share, host, adapters }) => {
  const server = share(host);

  describe.each(Object.entries(adapters))("%s", (name, open) => {
    test.for(Object.entries(STEPS))("silence at the step %s", async ([, step]) => {
      const { discarded } = await expectRecovery(node, server.url, (url) => open(url, 3), step);

      // Drizzle hands its connection over only after BEGIN.
      if (CAN_DISCARD.includes(name) || (name === "Drizzle" && step !== STEPS.begin)) await discarded;
    });
  });
});
