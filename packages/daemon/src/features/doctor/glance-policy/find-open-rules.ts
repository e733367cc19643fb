import { either, evaluateRule, type Verdict } from './evaluate-rule.ts';

/** Policy rules by name. */
export type Rules = ReadonlyMap<string, string>;

/**
 * Matches the rules that allow a change on their own. Glance applies `publicize_image`, `communitize_image` and the rules
 * for single tasks only in addition to one of these.
 */
const WRITE =
  /^((add|modify|delete|remove|upload|copy|set|manage)_(image|member|metadef)\w*|(de|re)activate|cache_(image|delete|clean|prune)|metadef_admin|tasks_api_access)$/;
/** Of the writes, these have no existing image as their target, or not always. */
const WITHOUT_IMAGE = /^add_image$|metadef|cache|tasks/;
/** One write for each rule to which Glance's defaults refer. */
const ALWAYS_CHECKED = ['add_image', 'modify_image', 'delete_image', 'upload_image', 'add_image_location'];

/** What Glance passes to a rule. An image belongs to another project, and can have any property. */
interface Target {
  readonly isImage: boolean;
  readonly known: Readonly<Record<string, string>>;
}

/**
 * Returns the write rules that may allow an account whose only role is `quarry`. `rules` are those in the policy files.
 * A rule that depends on anything else, such as a user ID or an image's name, counts as allowing it.
 */
export function findOpenRules(rules: Rules): string[] {
  const writes = new Set([...ALWAYS_CHECKED, ...rules.keys().filter((name) => WRITE.test(name))]);
  return [...writes].filter((name) => targetsOf(name).some((target) => allows(rules, name, target) !== false));
}

function targetsOf(name: string): Target[] {
  // Glance accepts data only for a queued image.
  const status = name === 'upload_image' && { status: 'queued' };
  const images = ['True', 'False'].map((value) => ({ isImage: true, known: { protected: value, ...status } }));
  return WITHOUT_IMAGE.test(name) ? [...images, { isImage: false, known: {} }] : images;
}

function allows(rules: Rules, first: string, target: Target): Verdict {
  const verdicts = new Map<string, Verdict>();
  const ofRule = (name: string): Verdict => {
    if (verdicts.has(name)) return verdicts.get(name);
    verdicts.set(name, undefined); // the result for a rule that refers to itself
    const rule = rules.get(name);
    const verdict = rule === undefined ? ofDefault(name) : evaluateRule(rule, ofCheck);
    verdicts.set(name, verdict);
    return verdict;
  };
  /** Covers Glance's defaults with and without `enforce_new_defaults`. */
  const ofDefault = (name: string): Verdict => {
    if (name === 'context_is_admin' || name === 'service_api') return false;
    if (name === 'default' || name === 'metadef_default') return true;
    if (name === 'add_image_location') return ofRule('service_api');
    if (WRITE.test(name)) return either(ofRule('context_is_admin'), ofRule('default'));
    return undefined;
  };
  const ofCheck = (kind: string, match: string): Verdict => {
    if (kind === 'rule') return ofRule(match);
    if (match === 'None' && (kind === 'user_id' || kind === 'project_id')) return false;
    const [, field] = /^%\((\w+)\)s$/.exec(match) ?? [];
    if (field === undefined)
      return kind === 'role' && !match.includes('%') ? match.toLowerCase() === 'quarry' : undefined;
    const isOwner = field === 'owner' || field === 'project_id';
    if (!target.isImage) return isOwner || field === 'visibility' ? undefined : false;
    if (isOwner && /^(project|tenant)(_id)?$/.test(kind)) return false;
    const [, literal] = /^(True|False)$/.exec(kind) ?? /^'(.*)'$/.exec(kind) ?? [];
    return literal !== undefined && Object.hasOwn(target.known, field) ? literal === target.known[field] : undefined;
  };
  return ofRule(first);
}
