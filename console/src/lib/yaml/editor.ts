// CodeMirror, set up for manifests.

import {
  acceptCompletion,
  autocompletion,
  type CompletionContext,
  type CompletionResult,
} from '@codemirror/autocomplete';
import { defaultKeymap, history, historyKeymap, indentWithTab } from '@codemirror/commands';
import { yaml } from '@codemirror/lang-yaml';
import { HighlightStyle, syntaxHighlighting } from '@codemirror/language';
import { linter } from '@codemirror/lint';
import { searchKeymap } from '@codemirror/search';
import { EditorState } from '@codemirror/state';
import { EditorView, highlightSpecialChars, keymap, lineNumbers } from '@codemirror/view';
import { tags } from '@lezer/highlight';
import { locationAt } from './cursor';
import { fieldsAt, schemasOf } from './schema';
import { syntaxErrors } from './text';

interface Options {
  text: string;
  label: string;
  readonly: boolean;
  onchange(text: string): void;
  onhelp(help: { path: string; type: string; description: string } | undefined): void;
}

const SURFACE = {
  background: 'var(--bg-subtle)',
  color: 'var(--text)',
  borderColor: 'var(--border)',
};
const LOOK = EditorView.theme({
  '&': { height: 'max(280px, 100dvh - 350px)' },
  '&.cm-focused': { outline: 'none' },
  '.cm-scroller': { font: '12px/1.6 var(--mono)' },
  '.cm-content': { caretColor: 'var(--text)', outline: 'none' },
  '.cm-gutters': { ...SURFACE, color: 'var(--muted)' },
  '.cm-tooltip, .cm-panels, .cm-button, .cm-textfield': SURFACE,
  '.cm-tooltip-autocomplete ul li[aria-selected]': {
    background: 'var(--accent)',
    color: 'var(--on-accent)',
  },
});
const COLOURS = HighlightStyle.define([
  { tag: tags.propertyName, color: 'var(--accent)' },
  { tag: [tags.comment, tags.meta, tags.punctuation], color: 'var(--muted)' },
]);

async function surroundings(state: EditorState, offset: number) {
  const { apiVersion = '', kind = '', parents, key } = locationAt(state.doc.toString(), offset);
  const fields = fieldsAt(await schemasOf(apiVersion), apiVersion, kind, parents);
  return { parents, key, fields, field: fields.find(({ name }) => name === key) };
}

async function complete(context: CompletionContext): Promise<CompletionResult | null> {
  const word = context.matchBefore(/\w*/);
  if (!word || (!word.text && !context.explicit)) return null;
  const { key, fields, field } = await surroundings(context.state, context.pos);
  const isValue = context.matchBefore(/: +\w*/) !== null;
  if (isValue)
    return { from: word.from, options: (field?.values ?? []).map((label) => ({ label })) };
  if (key !== undefined) return null;
  const options = fields.map(({ name, type, description, required }) => ({
    label: name,
    apply: `${name}: `,
    detail: required ? `${type}, required` : type,
    info: description || undefined,
    boost: Number(required),
  }));
  return { from: word.from, options, validFor: /^\w*$/ };
}

export function createEditor(parent: HTMLElement, options: Options) {
  async function explain(state: EditorState) {
    const { parents, field } = await surroundings(state, state.selection.main.head);
    if (!view.state.selection.eq(state.selection)) return;
    options.onhelp(field && { ...field, path: [...parents, field.name].join('.') });
  }

  const view: EditorView = new EditorView({
    parent,
    doc: options.text,
    extensions: [
      LOOK,
      lineNumbers(),
      highlightSpecialChars(),
      history(),
      yaml(),
      syntaxHighlighting(COLOURS),
      EditorView.lineWrapping,
      EditorView.contentAttributes.of({ 'aria-label': options.label, tabindex: '0' }),
      EditorState.readOnly.of(options.readonly),
      options.readonly
        ? []
        : [
            autocompletion({ override: [complete], icons: false }),
            keymap.of([{ key: 'Tab', run: acceptCompletion }, indentWithTab]),
          ],
      keymap.of([...defaultKeymap, ...historyKeymap, ...searchKeymap]),
      linter(({ state }) =>
        syntaxErrors(state.doc.toString()).map((error) => ({ ...error, severity: 'error' })),
      ),
      EditorView.updateListener.of(({ docChanged, selectionSet, state }) => {
        if (docChanged) options.onchange(state.doc.toString());
        if (docChanged || selectionSet) void explain(state);
      }),
    ],
  });

  return {
    setText(text: string) {
      const { doc } = view.state;
      if (text !== doc.toString())
        view.dispatch({ changes: { from: 0, to: doc.length, insert: text } });
    },
    destroy: () => view.destroy(),
  };
}
