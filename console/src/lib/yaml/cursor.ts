// The position of the cursor in a manifest. It goes by indentation, because text that is being typed rarely parses.

export interface Location {
  apiVersion?: string;
  kind?: string;
  /** The keys above the cursor's line. Lists add nothing. */
  parents: string[];
  /** The key on the cursor's line, once it has its colon. */
  key?: string;
}

function read(line: string): { depth: number; key?: string } {
  const [, indent = '', key] = /^( *(?:- +)*)(?:["']?([^\s"'#:]+)["']?:(?: |$))?/.exec(line) ?? [];
  return { depth: indent.length, key };
}

export function locationAt(text: string, offset: number): Location {
  const above =
    text
      .slice(0, offset)
      .split(/^---.*$/m)
      .at(-1) ?? '';
  const below = text.slice(offset).split(/\n---/)[0] ?? '';
  const field = (name: string) =>
    new RegExp(`^${name}: *["']?([\\w./-]+)`, 'm').exec(above + below)?.[1];
  const lines = above.split('\n');
  const own = read((lines.pop() ?? '') + below.split('\n', 1).join(''));
  const parents: string[] = [];
  let { depth } = own;
  for (const line of lines.reverse().map(read)) {
    if (line.key === undefined || line.depth >= depth) continue;
    parents.unshift(line.key);
    depth = line.depth;
  }
  return { apiVersion: field('apiVersion'), kind: field('kind'), parents, key: own.key };
}
