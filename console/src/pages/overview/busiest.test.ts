import { expect, test } from 'vitest';
import { busiest } from './busiest';

test("a Service's ports add up, and idle Services are left out", () => {
  const port = (name: string | null, rate: number) => ({
    name,
    connectionsPerSecond: rate,
    bytesPerSecond: rate,
  });
  const ports = [
    port('a/db', 3),
    port('a/web:http', 2),
    port('a/web:tls', 2),
    port('a/idle', 0),
    port('b/web', 9),
    port(null, 1),
  ];
  expect(busiest(ports, 'a').map(({ name, received }) => [name, received])).toEqual([
    ['web', 4],
    ['db', 3],
  ]);
});
