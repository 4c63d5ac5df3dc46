"""Operations on a cluster that take several requests. They return values and print nothing."""
