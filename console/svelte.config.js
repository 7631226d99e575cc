export default {
  compilerOptions: {
    runes: true,
    // prettier-plugin-svelte 3 cannot print the declaration tags that replace `{@const}`.
    warningFilter: ({ code }) => code !== 'const_tag_deprecated',
  },
};
