// Starts the timers with the server, so that lost ones are repaired even if no request comes.
export async function register() {
  if (process.env.NEXT_RUNTIME === "nodejs") {
    const { timers } = await (await import("./shop")).shop();
    await timers.createTable(); // leave this out with Prisma or Drizzle
  }
}
