// See nova-oracle.test.ts.
import { describeMode } from '../oracle/describe-mode.ts';

describeMode('whole', '6ea1c25c40af5847');
