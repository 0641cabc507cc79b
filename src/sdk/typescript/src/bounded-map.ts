/** A cache that drops its oldest entry when it is full. */
export class BoundedMap<Key, Value> extends Map<Key, Value> {
  constructor(readonly sizeMax: number) {
    super();
  }

  override set(key: Key, value: Value): this {
    super.set(key, value);
    if (this.size > this.sizeMax) this.delete(this.keys().next().value as Key);
    return this;
  }
}
