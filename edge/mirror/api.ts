/** The interface of mirrors. */
export { CarillonError } from "../../core/errors.ts";
