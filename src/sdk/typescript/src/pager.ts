import { IncompleteListError } from "./errors.js";
import type { Schemas } from "./types.js";

export interface AnyPage {
  next_page_token: string | null;
  incomplete?: Schemas["MissingGroup"][];
}

/** A list that fetches its pages as you iterate. */
export class Pager<Item, Page extends AnyPage> implements AsyncIterable<Item> {
  readonly #load: (token: string | undefined) => Promise<Page>;
  readonly #items: (page: Page) => Item[];

  constructor(load: (token: string | undefined) => Promise<Page>, items: (page: Page) => Item[]) {
    this.#load = load;
    this.#items = items;
  }

  /** Yields the pages as the API returns them. A page may be `incomplete`, or empty although more follow. */
  async *pages(): AsyncGenerator<Page, void> {
    let token: string | undefined;
    do {
      const page = await this.#load(token);
      token = page.next_page_token ?? undefined;
      yield page;
    } while (token !== undefined);
  }

  /**
   * Yields the items of all pages. If items are missing because one of the cluster's Raft groups did not respond,
   * throws `IncompleteListError` after the last item.
   */
  async *[Symbol.asyncIterator](): AsyncGenerator<Item, void> {
    const missing = new Map<number, Schemas["MissingGroup"]>();
    for await (const page of this.pages()) {
      for (const group of page.incomplete ?? []) missing.set(group.group, group);
      yield* this.#items(page);
    }
    if (missing.size > 0) throw new IncompleteListError([...missing.values()]);
  }

  async toArray(): Promise<Item[]> {
    const items: Item[] = [];
    for await (const item of this) items.push(item);
    return items;
  }
}
