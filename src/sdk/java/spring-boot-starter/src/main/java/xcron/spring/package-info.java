/**
 * The Spring Boot starter, which runs methods that have {@link xcron.spring.XcronJob}, {@link xcron.spring.XcronTimer}
 * or {@link xcron.spring.XcronCallback}.
 *
 * <h2>Requests</h2>
 * A servlet filter serves {@code /xcron/*} ahead of Spring Security, and verifies each signature. Test calls never
 * reach a handler. Bodies are mapped by a plain Jackson 2 mapper with {@code java.time} support. The starter does not
 * interrupt a handler that hangs, so give your queries and requests timeouts.
 *
 * <h2>Transactions</h2>
 * If a job or callback has a plain {@code @Transactional}, the starter marks the run as done in the same transaction,
 * so its writes commit exactly once. Any exception rolls the transaction back. The run also fails if the handler
 * swallows a database error that has ended the transaction, such as a deadlock.
 *
 * <h2>Failovers</h2>
 * The SDK's own statements wait ten seconds for a silent database, and those in your transactions a minute. Two kinds
 * of call are beyond its reach: in MySQL with JPA, the beginning of a transaction and the return to auto-commit; and
 * with MariaDB's driver, a handler's own statement. Their slots are freed, but their connections stay taken until TCP
 * gives up. Set the driver's {@code socketTimeout} to end them sooner.
 *
 * <h2>Logs</h2>
 * If the application has SLF4J, each handler's thread has {@code xcron_task} and {@code xcron_run} in its MDC. To find
 * your log lines by run, set <code>logging.pattern.correlation=[%X{xcron_task} %X{xcron_run}]</code>.
 *
 * <h2>Health</h2>
 * With Actuator, {@code /actuator/health} has the component {@code xcron}. Its status is always UP, because your
 * application keeps taking orders while xcron is down. To be alerted of an outage, monitor xcron itself.
 * {@code management.health.xcron.enabled=false} removes the component.
 *
 * <p>With {@code management.endpoint.health.show-details}, the detail {@code connection} is "ok", "failed" with an
 * {@code error}, or "unchecked" at the first probe. A probe never waits for xcron: it gets the latest result with its
 * time, {@code checkedAt}, and starts a background check if that result is over ten seconds old.
 *
 * <h2>Checks at the start</h2>
 * The start fails for these mistakes:
 * <ul>
 * <li>A leftover {@code @SchedulerLock}: a call that ShedLock skips would count as done.
 * <li>A leftover {@code @Scheduled} or {@code @XxlJob}: two schedulers would run the method.
 * <li>A handler that returns a value, such as XXL-JOB's {@code ReturnT} or a {@code boolean}: a returned failure would
 * count as done. Throw instead, or return a {@code ResponseEntity} or {@code ProblemDetail}.
 * <li>{@code @Async}, or a returned future: the run would count as done before its work is.
 * <li>An {@code @XcronTimer} with {@code REQUIRES_NEW}, {@code readOnly} or another transaction manager: its writes
 * would not commit with the timer.
 * <li>Numeric weekdays, as in "0 0 1 ? * 2-6": that is Monday to Friday in Quartz and XXL-JOB, but Tuesday to Saturday
 * in {@code @Scheduled}. Write MON-FRI.
 * <li>No {@code zone} for fixed hours or days, on a JVM outside UTC: those schedulers use the JVM's zone.
 * <li>No servlet server: no handler would run. In a test or a command, set {@code xcron.enabled=false}.
 * </ul>
 * If a handler with one of the first three is correct, list its name or job id in {@code xcron.unchecked-handlers}.
 */
package xcron.spring;
