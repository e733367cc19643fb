// The structure of results.json.
import type { PartName } from './parts.ts';

/** The conditions under which a result was measured, apart from its command. */
export interface Setup {
  /** The last commit that changed anything other than documentation and results. */
  readonly commit: string;
  readonly machine: string;
}

export interface PartResult extends Setup {
  readonly command: string;
  readonly values: Readonly<Record<string, number>>;
}

export type Results = Readonly<Partial<Record<PartName, PartResult>>>;

const SIGNIFICANT_DIGITS = 5;

/**
 * Extracts the numeric fields from a command's JSON output. For a load test, each tool's fields are prefixed with its
 * name, as in `aria2.originBytes`, and so are the fields of a simulation's `withoutQuarry`.
 */
export function valuesOf(json: object): PartResult['values'] {
  const { contestants = [], withoutQuarry = {} } = json as {
    readonly contestants?: readonly { readonly name: string }[];
    readonly withoutQuarry?: object;
  };
  const numbersOf = (object: object, prefix: string) =>
    Object.entries(object)
      .filter(([, value]) => typeof value === 'number')
      .map(([key, value]) => [prefix + key, Number(Number(value).toPrecision(SIGNIFICANT_DIGITS))] as const);
  return Object.fromEntries([
    ...numbersOf(json, ''),
    ...numbersOf(withoutQuarry, 'withoutQuarry.'),
    ...contestants.flatMap((one) => numbersOf(one, `${one.name}.`)),
  ]);
}
