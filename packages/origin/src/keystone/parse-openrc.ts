/** A variable of an openrc file. `value` is undefined if only a shell can calculate it. */
export interface OpenrcVariable {
  readonly value: string | undefined;
  /** First line: 1. */
  readonly line: number;
}

/** A password with an apostrophe in single quotes. A shell would reject it, but some files contain it. */
const APOSTROPHE = /^'([^'\n]*'[^'\n]*)'$/;
/** One argument or assignment in a shell script. Quoted text may have several lines. */
const WORD = /(?:(?<==)'[^'\n]*'[^'\n]*'(?=\s*\n|\s*$)|\\[\s\S]|'[^']*'|"(?:\\[\s\S]|[^"\\])*"|[^\s;'"\\])+/;
const TOKEN = new RegExp(`(?<comment>#[^\\n]*)|(?<end>[\\n;])|\\\\\\n|(?<word>${WORD.source})|[^\\S\\n]+|.`, 'gy');
const PART = /\\([\s\S])|'([^']*)'|"((?:\\[\s\S]|[^"\\])*)"|([^\\'"]+)|[\s\S]/g;
const DECLARATION = /^(export|declare|typeset|readonly|set|-[a-z]+)$/;
const BLOCK_START = /^(if|case|for|while|until)$/;
const BLOCK_END = /^(fi|esac|done)$/;
const ASSIGNMENT = /^([A-Za-z_]\w*)=([\s\S]*)$/;

/**
 * Parses the variables of an openrc file, as Horizon, Kolla and DevStack write it. The file is a shell script, but no
 * shell runs: this function knows quotes, escapes, comments, references to earlier variables and default values, and
 * `unset` outside of conditions and loops. It ignores all other commands.
 */
export function parseOpenrc(text: string): ReadonlyMap<string, OpenrcVariable> {
  const variables = new Map<string, OpenrcVariable>();
  let line = 1;
  let command: string | undefined;
  let openBlocks = 0;
  for (const { 0: token, groups = {} } of text
    .replace(/^\uFEFF/, '')
    .replaceAll('\r\n', '\n')
    .matchAll(TOKEN)) {
    const { end, word } = groups;
    if (end !== undefined) command = undefined;
    else if (word !== undefined && command === undefined) {
      const [, name, raw] = ASSIGNMENT.exec(word) ?? [];
      if (name !== undefined && raw !== undefined) variables.set(name, { value: valueOf(raw, variables), line });
      else if (!DECLARATION.test(word)) command = word;
      if (BLOCK_START.test(word)) openBlocks += 1;
      if (BLOCK_END.test(word)) openBlocks -= 1;
    } else if (word !== undefined && command === 'unset' && openBlocks === 0) variables.delete(word);
    line += token.split('\n').length - 1;
  }
  return variables;
}

/** Returns the value of a word as in a shell. Undefined if it depends on a command or on unknown variables. */
function valueOf(raw: string, known: ReadonlyMap<string, OpenrcVariable>): string | undefined {
  const withApostrophe = APOSTROPHE.exec(raw);
  if (withApostrophe) return withApostrophe[1];
  let isKnown = true;
  const expanded = (text: string): string =>
    text.replace(
      /\$(?:\{(\w+)(?:(:?)-([^}$]*))?\}|(\w+))|\$(?=[-({[$!#?*@])|`/g,
      (_, braced?: string, colon?: string, otherwise?: string, plain?: string) => {
        const variable = known.get(braced ?? plain ?? '');
        const isSet = variable !== undefined && !(colon && variable.value === '');
        const value = isSet ? variable.value : otherwise;
        if (value === undefined) isKnown = false;
        return value ?? '';
      },
    );
  const value = raw.replace(
    PART,
    (part: string, escaped?: string, literal?: string, quoted?: string, bare?: string) => {
      if (escaped !== undefined) return escaped === '\n' ? '' : escaped;
      if (literal !== undefined) return literal;
      // In bash, $'...' has escapes of its own.
      if (bare?.endsWith('$') && /\$['"]/.test(raw)) isKnown = false;
      if (bare !== undefined) return expanded(bare);
      if (quoted === undefined) return part;
      // In double quotes, a backslash escapes only these characters.
      return quoted
        .split(/(\\[$`"\\\n])/)
        .map((piece, i) => (i % 2 === 0 ? expanded(piece) : piece.slice(1).replace('\n', '')))
        .join('');
    },
  );
  return isKnown ? value : undefined;
}
