// Types of the parts of kit.js that type-checked pages use.

interface KitColumn<Row> {
  name: string;
  of(row: Row): string | number;
  show?(value: number): string;
  number?: boolean;
  kind?(row: Row): string;
  href?(row: Row): string;
}

declare const kit: {
  element(name: string, attributes?: object, ...children: (Node | string)[]): HTMLElement;
  say(place: string | Element, text: string | number): void;
  number(value: number): string;
  bytes(value: number): string;
  micros(value: number): string;
  share(value: number): string;
  whole(value: number): string;
  rates(): (name: string, value: number, at_ms: number) => number;
  poll(update: (is_newest: () => boolean) => Promise<void>, interval_ms?: () => number): () => Promise<void>;
  live<T>(address: string, on_event: (event: T) => void, options?: { probe?: string }): void;
  is_stale(): boolean;
  table<Row>(place: Element, columns: KitColumn<Row>[], key: (row: Row) => string): { tell(rows: Row[]): void };
  lines(
    place: Element,
    options: { label: string; colours?: Record<string, string> },
  ): { push(at_ms: number, values: Record<string, number>): void };
  request(address: string, options?: RequestInit): Promise<any>;
  ask<T>(method: string, address: string, body?: object): Promise<T>;
};
