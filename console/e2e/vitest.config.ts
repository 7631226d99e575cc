import { defineConfig } from 'vitest/config';

export default defineConfig({
  test: {
    include: ['e2e/*.test.ts'],
    globalSetup: 'e2e/fixtures.ts',
    fileParallelism: false,
    // The Rust test reads requests from the output.
    disableConsoleIntercept: true,
    reporters: 'verbose',
    testTimeout: 180_000,
    hookTimeout: 90_000,
    expect: { poll: { timeout: 30_000, interval: 100 } },
  },
});
