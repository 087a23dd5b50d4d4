/* How a model states a rule. Declare each rule as `hidden byte NAME;` and never assign to it. Pan
 * prints the text of an assertion that fails, so tests/spin/run can tell which rule was broken. */

#define require(rule, condition) assert(rule || (condition))
