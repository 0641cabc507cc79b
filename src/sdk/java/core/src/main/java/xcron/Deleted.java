package xcron;

/**
 * The result of deleting a task. {@code fired} says whether the task's callback was sent before the deletion: "no",
 * "yes" or "maybe".
 */
public record Deleted(String fired) {
    public Deleted {
        fired = fired == null ? "maybe" : fired;
    }
}
