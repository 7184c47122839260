"""Declares which parts of SQLAlchemy's suite apply to our dialect."""

from sqlalchemy.testing import exclusions
from sqlalchemy.testing.requirements import SuiteRequirements

# The suite leaves these out by default. SQLAlchemy runs them on SQLite.
INCLUDED = """
    autocommit check_constraint_reflection computed_columns computed_columns_reflect_persisted computed_columns_stored
    computed_columns_virtual create_table_as ctes ctes_with_values date_historic datetime_historic datetime_literals
    dbapi_lastrowid expression_server_defaults fetch_expression fetch_offset_with_options
    fk_constraint_option_reflection_ondelete_noaction fk_constraint_option_reflection_ondelete_restrict
    fk_constraint_option_reflection_onupdate_restrict float_or_double_precision_behaves_generically
    foreign_key_constraint_name_reflection foreign_key_constraint_option_reflection_ondelete
    foreign_key_constraint_option_reflection_onupdate index_ddl_if_exists indexes_check_column_order
    indexes_with_expressions infinity_floats inline_check_constraint_reflection intersect isolation_level
    json_array_indexes json_type legacy_unconditional_json_extract nvarchar_types order_by_collation
    percent_schema_names precision_numerics_retains_significant_digits reflect_table_options reflects_pk_names
    regexp_match repeated_column_foreign_keys repeated_remote_col_foreign_keys server_defaults
    skip_autocommit_rollback supports_bitwise_and supports_bitwise_not supports_bitwise_or supports_bitwise_shift
    supports_bitwise_xor table_ddl_if_exists tuple_in tuple_in_w_empty unicode_ddl update_from view_column_reflection
    view_reflection views window_functions window_range window_range_numeric
"""
EXCLUDED = {
    "SQLAlchemy leaves them out on SQLite too": "implicitly_named_constraints json_index_supplementary_unicode_element"
    " parens_in_union_contained_select_w_limit_offset parens_in_union_contained_select_wo_limit_offset",
    "SQLite's schemas need ATTACH, which is not replicated": "schemas",
    "the tests know only other drivers' cursors; ours always hold the whole result": "server_side_cursors",
    "a temporary table ends with its transaction": "temp_table_reflection temp_table_reflect_indexes",
}


class Requirements(SuiteRequirements):
    def get_order_by_collation(self, config):
        return "NOCASE"


for name in INCLUDED.split():
    setattr(Requirements, name, property(lambda _: exclusions.open()))
for reason, names in EXCLUDED.items():
    for name in names.split():
        setattr(Requirements, name, property(lambda _, reason=reason: exclusions.closed(reason)))
