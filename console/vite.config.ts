import { svelte } from '@sveltejs/vite-plugin-svelte';
import { defineConfig } from 'vitest/config';

export default defineConfig({
  base: '/console/',
  plugins: [svelte()],
  build: { target: 'es2023', reportCompressedSize: false, modulePreload: { polyfill: false } },
  test: { include: ['src/**/*.test.ts'] },
});
