// The content of results.json. Pure.
import type { PartName } from './parts.ts';

/** What a figure depends on, besides its command. */
export interface Setup {
  /** The last commit that has changed more than pages and results. */
  readonly commit: string;
  readonly machine: string;
}

export interface PartResult extends Setup {
  readonly command: string;
  readonly values: Readonly<Record<string, number>>;
}

export type Results = Readonly<Partial<Record<PartName, PartResult>>>;

const SIGNIFICANT_DIGITS = 5;

/** The numbers in the JSON of a command. Those of a storm's contestants get names such as `aria2.originBytes`. */
export function valuesOf(json: object): PartResult['values'] {
  const { contestants = [] } = json as { readonly contestants?: readonly { readonly name: string }[] };
  const numbersOf = (object: object, prefix: string) =>
    Object.entries(object)
      .filter(([, value]) => typeof value === 'number')
      .map(([key, value]) => [prefix + key, Number(Number(value).toPrecision(SIGNIFICANT_DIGITS))] as const);
  return Object.fromEntries([...numbersOf(json, ''), ...contestants.flatMap((one) => numbersOf(one, `${one.name}.`))]);
}
