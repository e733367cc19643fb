import { parser } from '@prometheus-io/lezer-promql';

/** The metrics and labels that a PromQL query refers to. */
export interface QueryTerms {
  readonly selectors: readonly Selector[];
  /** Labels used to group or match results. */
  readonly groupedBy: readonly string[];
}

export interface Selector {
  readonly metric: string;
  readonly matchers: readonly { readonly label: string; readonly isRegex: boolean; readonly value: string }[];
  /** For a range vector, the function applied to it, such as `rate`. Undefined for an instant vector. */
  readonly rangeOf: string | undefined;
}

/**
 * Parses a query, after replacing Grafana's interval and range variables with a fixed duration.
 * @throws SyntaxError if the query is not valid PromQL
 */
export function readQuery(query: string): QueryTerms {
  const text = query.replaceAll(/\$__(rate_interval|range|interval)/g, '5m');
  const read = (node: { readonly from: number; readonly to: number }): string => text.slice(node.from, node.to);
  const selectors: Selector[] = [];
  const groupedBy: string[] = [];
  parser.parse(text).iterate({
    enter(node) {
      if (node.type.isError) throw new SyntaxError(`invalid PromQL at offset ${node.from} of ${text}`);
      if (node.name === 'GroupingLabels') groupedBy.push(...node.node.getChildren('LabelName').map(read));
      if (node.name !== 'VectorSelector') return;
      const identifier = node.node.getChild('Identifier');
      if (!identifier) throw new SyntaxError(`selector without a metric name in ${text}`);
      const matchers = (node.node.getChild('LabelMatchers')?.getChildren('UnquotedLabelMatcher') ?? []).map(
        (matcher) => {
          const [label, op, value] = ['LabelName', 'MatchOp', 'StringLiteral'].map((kind) => matcher.getChild(kind));
          if (!label || !op || !value) throw new SyntaxError(`unsupported label matcher in ${text}`);
          return { label: read(label), isRegex: read(op).includes('~'), value: read(value).slice(1, -1) };
        },
      );
      const range = node.node.parent?.name === 'MatrixSelector' ? node.node.parent : undefined;
      const call = range?.parent?.parent?.getChild('FunctionIdentifier');
      selectors.push({ metric: read(identifier), matchers, rangeOf: call ? read(call) : range && 'unknown' });
    },
  });
  return { selectors, groupedBy };
}
