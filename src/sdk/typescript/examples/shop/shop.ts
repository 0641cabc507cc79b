// Stands in for your own code.
export const shop = {
  events: [] as string[],
  banks: ["north", "south"],
  // A day that this bank has cleared already must be skipped, because a failed job runs again.
  async clear(bank: string, day: string, signal: AbortSignal) {
    signal.throwIfAborted();
    const event = `cleared ${bank} ${day}`;
    if (!this.events.includes(event)) this.events.push(event);
  },
};
