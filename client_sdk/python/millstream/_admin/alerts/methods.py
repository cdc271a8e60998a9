"""The RPCs of alerts and saved searches. They are declared apart from the other RPCs, so that
producers and consumers do not load their messages."""

from millstream.shared.rpc_method import method_of
from millstream.v1 import alert_service_pb2 as alert
from millstream.v1 import saved_search_service_pb2 as saved

APPLY = method_of(alert.ApplyAlertsRequest, alert.ApplyAlertsResponse)
MUTE = method_of(alert.MuteAlertRuleRequest, alert.MuteAlertRuleResponse)
LIST = method_of(alert.ListAlertsRequest, alert.ListAlertsResponse)
TEST = method_of(alert.TestAlertRuleRequest, alert.TestAlertRuleResponse)
LIST_HISTORY = method_of(alert.ListAlertHistoryRequest, alert.ListAlertHistoryResponse)
LIST_DESTINATIONS = method_of(
    alert.ListAlertDestinationsRequest, alert.ListAlertDestinationsResponse
)
LIST_SEARCHES = method_of(saved.ListSavedSearchesRequest, saved.ListSavedSearchesResponse)
# A retry could notify twice, or fail because the first attempt has succeeded.
APPLY_ONCE = method_of(alert.ApplyAlertsRequest, alert.ApplyAlertsResponse, idempotent=False)
DELETE = method_of(alert.DeleteAlertRuleRequest, alert.DeleteAlertRuleResponse, idempotent=False)
FORGET_GROUPS = method_of(
    alert.ForgetAlertGroupsRequest, alert.ForgetAlertGroupsResponse, idempotent=False
)
DELETE_DESTINATION = method_of(
    alert.DeleteAlertDestinationRequest, alert.DeleteAlertDestinationResponse, idempotent=False
)
TEST_DESTINATION = method_of(
    alert.TestAlertDestinationRequest, alert.TestAlertDestinationResponse, idempotent=False
)
SAVE_SEARCH = method_of(saved.SaveSearchRequest, saved.SaveSearchResponse, idempotent=False)
DELETE_SEARCH = method_of(
    saved.DeleteSavedSearchRequest, saved.DeleteSavedSearchResponse, idempotent=False
)
