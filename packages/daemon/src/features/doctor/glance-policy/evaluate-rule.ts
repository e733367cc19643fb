/** Evaluates oslo.policy's rule language: https://docs.openstack.org/oslo.policy/latest/admin/policy-yaml-file.html */

/** Undefined means that the result depends on something that is not known here. */
export type Verdict = boolean | undefined;

export function either(a: Verdict, b: Verdict): Verdict {
  if (a === true || b === true) return true;
  return a === undefined ? a : b;
}

function negate(verdict: Verdict): Verdict {
  return verdict === undefined ? undefined : !verdict;
}

/**
 * `check` decides a single check such as `role:admin`, given the text on each side of its colon.
 * @throws SyntaxError
 */
export function evaluateRule(rule: string, check: (kind: string, match: string) => Verdict): Verdict {
  if (rule === '') return true;
  // Parentheses inside a word belong to its check, as in `%(owner)s`.
  const tokens = rule.match(/[()]|[^\s()](\S*[^\s)])?/g) ?? [];
  let at = 0;
  const take = (word: string): boolean => {
    const isNext = tokens[at]?.toLowerCase() === word;
    if (isNext) at += 1;
    return isNext;
  };
  const invalid = (): Error => new SyntaxError(`${JSON.stringify(rule)} is not a valid rule`);
  const anyOf = (): Verdict => {
    let verdict = allOf();
    while (take('or')) verdict = either(verdict, allOf());
    return verdict;
  };
  const allOf = (): Verdict => {
    let verdict = operand();
    while (take('and')) verdict = negate(either(negate(verdict), negate(operand())));
    return verdict;
  };
  const operand = (): Verdict => {
    if (take('not')) return negate(operand());
    if (take('@')) return true;
    if (take('!')) return false;
    if (take('(')) {
      const inner = anyOf();
      if (!take(')')) throw invalid();
      return inner;
    }
    const [, kind, match = ''] = /^(.*?):(.*)$/.exec(tokens[at] ?? '') ?? [];
    if (kind === undefined) throw invalid();
    at += 1;
    return check(kind, match);
  };
  const verdict = anyOf();
  if (at < tokens.length) throw invalid();
  return verdict;
}
